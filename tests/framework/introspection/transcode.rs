//! Conversion between protobuf and JSON: canonical forms, explanations of mistakes, and limits.

use blixard_rpc::{
    Code,
    transcode::{
        Transcoder, decode_file,
        prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor},
    },
};
use prost::Message as _;

fn transcoder(name: &str) -> Transcoder {
    Transcoder::new(descriptor(name))
}

fn descriptor(name: &str) -> MessageDescriptor {
    let source = r#"
        syntax = "proto3";
        import "google/protobuf/any.proto";
        import "google/protobuf/duration.proto";
        import "google/protobuf/timestamp.proto";
        enum Mood { CALM = 0; KIND = 1; }
        message All {
            repeated All more = 1; int64 big_number = 2; bytes data = 3; Mood mood = 4; map<uint32, Mood> moods = 5;
            google.protobuf.Duration within = 6; google.protobuf.Any any = 7; double ratio = 8; All next = 9;
            google.protobuf.Timestamp at = 10; float small = 11; oneof choice { bool yes = 12; bool no = 13; }
        }"#;
    let mut pool = DescriptorPool::global();
    pool.add_file_descriptor_proto(
        protox::file::File::from_source("all.proto", source)
            .unwrap()
            .into(),
    )
    .unwrap();
    pool.get_message_by_name(name).unwrap()
}

#[test]
fn all_spellings_result_in_canonical_json() {
    let all = transcoder("All");
    let json = r#"{"big_number": 9007199254740993, "data": "_w", "mood": 1, "within": "1.5s", "ratio": "NaN", "more": null,
                   "any": {"mood": "KIND", "@type": "type.googleapis.com/All"}}"#;
    assert_eq!(
        all.to_json(all.to_protobuf(json.as_bytes()).unwrap())
            .unwrap(),
        r#"{"bigNumber":"9007199254740993","data":"/w==","mood":"KIND","within":"1.500s","any":{"@type":"type.googleapis.com/All","mood":"KIND"},"ratio":"NaN"}"#
    );
}

/// Protobuf merges messages that follow each other: lists grow, the last scalar, key and variant count, and nested messages are merged.
#[test]
fn repeated_and_unordered_fields_are_merged_as_in_prost_reflect() {
    let parts = [
        r#"{"more": [{}, {"no": true}]}"#,
        r#"{"bigNumber": -7, "data": "AQI=", "small": 1.5}"#,
        r#"{"mood": "KIND", "yes": false}"#,
        r#"{"no": false, "ratio": 1e300}"#,
        r#"{"moods": {"1": "KIND", "4000000000": "CALM"}}"#,
        r#"{"moods": {"1": "CALM", "0": "KIND"}}"#,
        r#"{"next": {"yes": true, "more": [{}], "within": "2s"}}"#,
        r#"{"next": {"no": true, "next": {}, "within": "0.5s"}}"#,
        r#"{"at": "2031-05-06T07:08:09.010Z", "any": {"@type": "a/All", "mood": "KIND"}}"#,
    ];
    let (all, descriptor) = (transcoder("All"), descriptor("All"));
    let json = |message: &DynamicMessage| serde_json::to_value(message).unwrap();
    let mut parts = parts
        .map(|part| part.replace("a/All", "type.googleapis.com/All"))
        .map(|part| {
            let ours = all.to_protobuf(part.as_bytes()).unwrap();
            let theirs = DynamicMessage::deserialize(
                descriptor.clone(),
                &mut serde_json::Deserializer::from_str(&part),
            );
            let decoded = DynamicMessage::decode(descriptor.clone(), ours.clone());
            assert_eq!(json(&decoded.unwrap()), json(&theirs.unwrap()), "{part}");
            ours.to_vec()
        })
        .to_vec();
    // Explicit defaults, and an unknown field and group.
    parts.push(vec![
        2 << 3,
        0,
        3 << 3 | 2,
        0,
        14 << 3,
        1,
        15 << 3 | 3,
        8,
        1,
        15 << 3 | 4,
    ]);
    let count = parts.len();
    for index in 0..count.pow(3) {
        let message = [index, index / count, index / count / count]
            .map(|at| &parts[at % count][..])
            .concat();
        let theirs = DynamicMessage::decode(descriptor.clone(), &message[..]).unwrap();
        let ours = all.to_json(message.into()).unwrap();
        assert_eq!(
            ours.parse::<serde_json::Value>().unwrap(),
            json(&theirs),
            "{index}"
        );
    }
}

#[test]
fn an_unknown_name_is_refused_with_the_nearest_one() {
    let all = transcoder("All");
    let any = |content: &str| format!(r#"{{"any": {{"@type": "type.googleapis.com/{content}}}}}"#);
    for (json, nearest) in [
        (r#"{"big-number": 1}"#.to_owned(), "bigNumber"),
        (
            r#"{"more": [{"next": {"Ratoi": null}}]}"#.to_owned(),
            "ratio",
        ),
        (r#"{"mood": "Kind"}"#.to_owned(), "KIND"),
        (r#"{"moods": {"1": "CLAM"}}"#.to_owned(), "CALM"),
        (any(r#"All", "smal": 1"#), "small"),
        (any(r#"All", "mood": "MOOD_KIND""#), "KIND"),
        (
            any(r#"google.protobuf.Duration", "value": "1s", "valeu": 1"#),
            "value",
        ),
    ] {
        let status = all.to_protobuf(json.as_bytes()).unwrap_err();
        let says = format!("(the nearest is '{nearest}')");
        assert!(status.message().contains(&says), "{json}: {status}");
    }
}

#[test]
fn mistakes_name_the_field_and_the_allowed_values() {
    for (json, place, allowed) in [
        (
            r#"{"more": [{}, {"mood": "SAD"}]}"#,
            "field `more[1].mood`",
            "one of CALM, KIND",
        ),
        (
            r#"{"next": {"mod": 1}}"#,
            "field `next`: unrecognized field name 'mod' (the nearest is 'mood')",
            "the fields more, bigNumber, data",
        ),
        (
            r#"{"moods": {"1": true}}"#,
            "field `moods.1`",
            "one of CALM, KIND",
        ),
        (
            r#"{"moods": {"a": 1}}"#,
            "field `moods`",
            "each key an integer from 0 to 4294967295",
        ),
        (r#"{"more": {}}"#, "field `more`", "a list"),
        (
            r#"{"big_number": 1.5}"#,
            "field `big_number`",
            "an integer from -9223372036854775808",
        ),
        (r#"{"data": "not base64!"}"#, "field `data`", "base64"),
        (r#"{"within": 5}"#, "field `within`", "\"1.5s\""),
        (r#"{"any": {"mood": 1}}"#, "field `any`", "@type"),
        ("7", "All", "an object"),
        ("{} {}", "the message is not valid JSON", "column 4"),
    ] {
        let status = transcoder("All").to_protobuf(json.as_bytes()).unwrap_err();
        let message = status.message();
        assert!(
            status.code() == Code::InvalidArgument
                && message.starts_with(place)
                && message.contains(allowed),
            "{json}: {status}"
        );
    }
}

#[test]
fn values_are_not_replaced_with_nearby_values() {
    let all = transcoder("All");
    for (json, cause) in [
        (r#"{"at": "2031-05-06T07:08:60Z"}"#, "leap seconds"),
        (
            r#"{"more": [{"at": "2017-01-01T00:59:60.5+01:00"}]}"#,
            "leap seconds",
        ),
        (
            r#"{"any": {"at": "2031-05-06T07:08:60Z", "@type": "a/All"}}"#,
            "leap seconds",
        ),
        (r#"{"at": "2031-05-06T07:08:09.0000000001Z"}"#, "9 digits"),
        (r#"{"within": "0.0000000001s"}"#, "9 digits"),
        (r#"{"bigNumber": 1.00000000000000000001}"#, "an integer"),
        (r#"{"bigNumber": -9223372036854775809}"#, "an integer"),
        (r#"{"bigNumber": "1e2147483647"}"#, "an integer"),
        (r#"{"bigNumber": ""}"#, "an integer"),
        (r#"{"ratio": "1e999"}"#, "invalid value"),
        (r#"{"small": "1e39"}"#, "invalid value"),
        (r#"{"bigNumber": 1, "big_number": 2}"#, "twice"),
        (r#"{"moods": {"1": 0, "01": 1}}"#, "twice"),
        (r#"{"yes": false, "no": false}"#, "oneof"),
    ] {
        let status = all
            .clone()
            .ignore_unknown(true)
            .to_protobuf(json.as_bytes())
            .unwrap_err();
        assert!(status.message().contains(cause), "{json}: {status}");
    }
    for (number, exact) in [
        ("9007199254740993.0", "9007199254740993"),
        ("-9.223372036854775807e18", "-9223372036854775807"),
        ("1200e-2", "12"),
        ("0.05E+3", "50"),
    ] {
        let encoded = all.to_protobuf(format!(r#"{{"bigNumber":{number}}}"#).as_bytes());
        assert_eq!(
            all.to_json(encoded.unwrap()).unwrap(),
            format!(r#"{{"bigNumber":"{exact}"}}"#)
        );
    }
}

#[test]
fn nested_any_values_fit_on_the_stack() {
    let any = transcoder("google.protobuf.Any");
    let json = r#"{"@type":"a/All","any":"#.repeat(99) + "{}" + &"}".repeat(99);
    assert!(any.to_protobuf(json.as_bytes()).unwrap().len() > 99);
}

#[test]
fn hostile_messages_exhaust_neither_the_stack_nor_the_memory() {
    let all = transcoder("All");
    let nested = |levels| format!("{}{{}}{}", r#"{"next":"#.repeat(levels), "}".repeat(levels));
    assert_eq!(
        all.to_json(all.to_protobuf(nested(99).as_bytes()).unwrap())
            .unwrap(),
        nested(99)
    );

    let wrap = |value, _| {
        prost_types::Any {
            type_url: "type.googleapis.com/google.protobuf.Any".into(),
            value,
        }
        .encode_to_vec()
    };
    for status in [
        all.to_protobuf(nested(100).as_bytes()).unwrap_err(),
        all.clone()
            .max_decoded_bytes(Some(32 << 20))
            .to_protobuf(format!(r#"{{"more":[{}{{}}]}}"#, "{},".repeat(1_000_000)).as_bytes())
            .unwrap_err(),
        transcoder("google.protobuf.FieldMask")
            .to_protobuf(format!("{:?}", "a,".repeat(3_000_000)).as_bytes())
            .unwrap_err(),
        // With its defaults, each of these empty messages takes more than 70 bytes.
        all.clone()
            .emit_defaults(true)
            .to_json([10, 0].repeat(4_000_000).into())
            .unwrap_err(),
        transcoder("google.protobuf.Any")
            .to_json((0..5000).fold(Vec::new(), wrap).into())
            .unwrap_err(),
    ] {
        assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    }
    assert_eq!(
        all.to_json(vec![10, 5].into()).unwrap_err().code(),
        Code::Internal
    );
}

#[test]
fn times_with_invalid_nanoseconds_have_no_json() {
    for (name, seconds, nanos, is_valid) in [
        ("Duration", 0, -1, true),
        ("Duration", 1, -1, false),
        ("Duration", -1, 1, false),
        ("Timestamp", -1, 1, true),
        ("Timestamp", 0, -1, false),
        ("Timestamp", 0, 1_000_000_000, false),
    ] {
        let time = prost_types::Duration { seconds, nanos }.encode_to_vec();
        let json = transcoder(&format!("google.protobuf.{name}")).to_json(time.into());
        assert_eq!(json.is_ok(), is_valid, "{json:?}");
    }
}

#[test]
fn lists_and_commas_do_not_lower_the_limits() {
    let all = transcoder("All");
    let nested = |levels| [r#"{"more":["#.repeat(levels), "]}".repeat(levels)].join("{}");
    let encoded = all.to_protobuf(nested(99).as_bytes()).unwrap();
    assert_eq!(all.to_json(encoded).unwrap(), nested(99));
    let status = all.to_protobuf(nested(100).as_bytes()).unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);

    let table = format!("\"{}\"", ",".repeat(3_000_000));
    transcoder("google.protobuf.StringValue")
        .to_protobuf(table.as_bytes())
        .unwrap();
}

#[test]
fn a_descriptor_with_a_deep_option_is_refused() {
    let option = ["a{".repeat(5000), "}".repeat(5000)].concat();
    let source = format!("message M {{ enum E {{ A = 0 [(o) = {{{option}}}]; }} }}");
    let file = protox::file::File::from_source("a.proto", &source).unwrap();
    decode_file(&file.file_descriptor_proto().encode_to_vec()).unwrap_err();
}

#[test]
fn fields_with_similar_names_keep_their_values() {
    for (source, json, encoded, canonical) in [
        (
            "message M { optional int32 line_1 = 1; optional int32 line1 = 2; optional int32 a_b = 3; }",
            r#"{"line_1":1,"line1":2,"a_b":0}"#,
            &[8, 1, 16, 2, 24, 0][..],
            r#"{"line_1":1,"line1":2,"aB":0}"#,
        ),
        (
            "syntax = 'proto3'; message M { int32 a_b = 1; repeated int32 ab = 2; optional int32 c = 3; }",
            r#"{"aB":0,"ab":[5],"c":0}"#,
            &[18, 1, 5, 24, 0],
            r#"{"ab":[5],"c":0}"#,
        ),
    ] {
        let file = protox::file::File::from_source("a.proto", source).unwrap();
        let file = decode_file(&file.file_descriptor_proto().encode_to_vec()).unwrap();
        let mut pool = DescriptorPool::global();
        pool.add_file_descriptor_proto(file).unwrap();
        let message = Transcoder::new(pool.get_message_by_name("M").unwrap());
        assert_eq!(message.to_protobuf(json.as_bytes()).unwrap(), encoded);
        assert_eq!(message.to_json(encoded.into()).unwrap(), canonical);
    }
}

#[test]
fn deep_and_wide_structs_are_converted_with_the_default_limits() {
    let all = transcoder("google.protobuf.Struct");
    let deep = [r#"{"a":"#.repeat(45), "}".repeat(45)].join("true");
    let wide = format!(
        r#"{{"a":[{}[]]}}"#,
        r#"{"x":true,"y":null},"#.repeat(220_000)
    );
    for json in [deep, wide] {
        assert!(
            all.to_json(all.to_protobuf(json.as_bytes()).unwrap())
                .unwrap()
                == json
        );
    }
    let twice = all.to_protobuf(br#"{"a":1,"a":2}"#).unwrap_err();
    assert!(twice.message().contains("twice"), "{twice}");
}
