"""Compares the bytes that `blixard` sends, and the JSON that it prints, with Google's library."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_reflection.v1alpha import reflection

INTEGERS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64".split()
KNOWN = "any duration empty field_mask struct timestamp wrappers".split()
FORMS = (
    'syntax = "proto3";'
    + "".join(f'import "google/protobuf/{name}.proto";' for name in KNOWN)
    + "enum E { ZERO = 0; MINUS = -1; } message A {"
    + "".join(f"repeated {name} {name} = {30 + at};" for at, name in enumerate(INTEGERS))
    + """int32 n = 1; double d = 2; float f = 3; string s = 4; bytes b = 5; E e = 6; A a = 7;
    optional bool o = 8; map<bool, A> m = 9; map<sint64, string> texts = 10; ~Any any = 11;
    ~Timestamp at = 12; ~Duration time = 13; ~FieldMask mask = 14; ~Value value = 15;
    repeated ~Value values = 16; repeated ~DoubleValue doubles = 17; ~Struct struct = 18;
    oneof one { ~NullValue null = 19; ~UInt64Value big = 20; } }""".replace("~", "google.protobuf.")
)


def any_of(name, **fields):
    return {"any": {**fields, "@type": f"type.googleapis.com/{name}"}}


FORM_CASES = [
    {name: [0, 300, "2147483647"] for name in INTEGERS},
    {name: [-1, -(2 ** (int(name[-2:]) - 1))] for name in INTEGERS if name[0] in "is"},
    {"n": 0, "d": 0, "s": "", "b": "", "e": "ZERO", "o": False, "a": {}, "int32": []},
    {"n": "2e3", "d": -0.0, "f": -0.0, "s": "\0", "b": "_w", "e": "MINUS"},
    {"d": 0.1, "f": "-Infinity", "s": 'ü"🐻', "e": 7, "big": str(2**64 - 1)},
    {"m": {"false": {}}, "texts": {"-5": "a"}, "doubles": [0, -0.0, "NaN", "Infinity"]},
    {"at": "1969-05-06T07:08:59.000000001+02:00", "time": "-0.5s", "mask": "aB,c.d"},
    {"n": None, "a": None, "m": None, "value": None, "null": None},
    {"values": [None, 1.5, "a"], "struct": {"a": [True]}},
    {"any": {}},
    any_of("google.protobuf.Empty"),
    any_of("google.protobuf.Duration", value="1s"),
    any_of("t.A", d=-0.0, a=None, **any_of("t.A", n="1e1")),
]

FEATURES = """
import "google/protobuf/go_features.proto";
enum Closed { option features.enum_type = CLOSED; ONE = 1; }
message A {
  message Inner { int32 n = 1; A a = 2; repeated int32 list = 3; }
  Inner inner = 1; repeated Inner inners = 2; map<string, Inner> map = 3;
  Inner delimited = 4 [features.message_encoding = DELIMITED];
  Inner prefixed = 5 [features.message_encoding = LENGTH_PREFIXED];
  repeated Closed packed = 6 [features.repeated_field_encoding = PACKED];
  repeated int32 expanded = 7 [features.repeated_field_encoding = EXPANDED];
  int32 explicit = 8 [features.field_presence = EXPLICIT, default = 5];
  string implicit = 9 [features.field_presence = IMPLICIT, features.utf8_validation = NONE];
  oneof one { Inner chosen = 10; int32 number = 11; }
  Strict strict = 12;
  extensions 100 to 101;
}
message Strict {
  int32 n = 1 [features.field_presence = LEGACY_REQUIRED];
  extend A { int32 scoped = 101; }
}
extend A { A.Inner added = 100; }
"""
INHERITED = """option features = {
  message_encoding: DELIMITED field_presence: IMPLICIT repeated_field_encoding: EXPANDED
};"""
INNER = {"n": 0, "a": {"number": 0}, "list": [1, 2]}
FEATURE_CASES = [
    {name: INNER for name in ["inner", "delimited", "prefixed", "chosen"]},
    {"inners": [INNER, {}], "map": {"": INNER}, "packed": ["ONE", "ONE"], "expanded": [1, 2]},
    {"explicit": 0, "implicit": "", "strict": {"n": 0}},
    {"explicit": 5, "implicit": "a"},
    {"[t.added]": INNER},
    {"[t.Strict.scoped]": 0},
]

source, cases = {
    "forms": (FORMS, FORM_CASES),
    "defaults": ('edition = "2023";' + FEATURES, FEATURE_CASES),
    "inherited": ('edition = "2024";' + INHERITED + FEATURES, FEATURE_CASES),
}[sys.argv[1]]


def run(*command):
    return subprocess.check_output(command, text=True)


Path("t.proto").write_text(source + "package t; service S { rpc M(stream A) returns (stream A); "
                           "rpc One(A) returns (A); }")
run(sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", "-ot.pb", "t.proto")
pool = descriptor_pool.DescriptorPool()
for file in descriptor_pb2.FileDescriptorSet.FromString(Path("t.pb").read_bytes()).file:
    pool.Add(file)
A = message_factory.GetMessageClassesForFiles(["t.proto"], pool)["t.A"]
received = []


def echo(request, _context=None):
    received.append(request)
    return request


def check(answers):
    for case, sent, answer in zip(cases, received, answers, strict=True):
        message = json_format.ParseDict(case, A(), descriptor_pool=pool)
        assert sent == message.SerializeToString(), (case, sent, message.SerializeToString())
        expected = json_format.MessageToDict(message, descriptor_pool=pool)
        # Compared as text, in which zero has a sign.
        texts = {json.dumps(it, sort_keys=True) for it in [json.loads(answer), expected]}
        assert len(texts) == 1, texts
    received.clear()


server = grpc.server(ThreadPoolExecutor(4))
handlers = {
    "M": grpc.stream_stream_rpc_method_handler(lambda requests, _: map(echo, requests)),
    "One": grpc.unary_unary_rpc_method_handler(echo),
}
server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t.S", handlers)])
reflection.enable_server_reflection(["t.S"], server, pool)
url = f"http://127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
server.start()

requests = [json.dumps(case) for case in cases]
run("blixard", "describe", url, "t.S", "--save", "saved.pb")
for schema in [[], ["--descriptors", "t.pb"], ["--descriptors", "saved.pb"]]:
    check(run("blixard", "call", url, "t.S/M", "\n".join(requests), *schema).splitlines())

command = ["blixard", "proxy", url, "--listen", "127.0.0.1:0"]
with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as proxy:
    try:
        connect = HTTPConnection(proxy.stdout.readline().strip().removeprefix("http://"))
        answers = []
        for request in requests:
            connect.request("POST", "/t.S/One", request, {"content-type": "application/json"})
            answers.append(connect.getresponse().read())
        check(answers)
    finally:
        proxy.kill()
server.stop(None)
