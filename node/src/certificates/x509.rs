//! [`Fields`]: the fields of a certificate that an authority needs to sign and renew certificates.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::Range,
    time::{Duration, SystemTime},
};

use rcgen::date_time_ymd;

/// Fields of an X.509 certificate.
#[derive(Clone, Debug)]
pub(crate) struct Fields {
    /// Name of the authority that has issued the certificate, in DER.
    pub(crate) issuer: Vec<u8>,
    /// Name of the holder, in DER.
    pub(crate) subject: Vec<u8>,
    /// Common name of the holder, or an empty text.
    pub(crate) common_name: String,
    pub(crate) valid: Range<SystemTime>,
    /// `SubjectPublicKeyInfo` of the key, in DER.
    pub(crate) public_key: Vec<u8>,
    /// Host names, IP addresses and URIs.
    pub(crate) names: Vec<String>,
}

impl Fields {
    /// Reads all certificates in a PEM file. Returns `None` if one of them cannot be read.
    pub(crate) fn of_pem(pem: &str) -> Option<Vec<Self>> {
        let blocks = pem.split(BEGIN).skip(1);
        let read = |block: &str| Self::of_der(&from_base64(block.split("-----").next()?)?);
        blocks.map(read).collect()
    }

    fn of_der(der: &[u8]) -> Option<Self> {
        let mut certificate = Reader(Reader(der).take(SEQUENCE)?);
        let mut body = Reader(certificate.take(SEQUENCE)?);
        // The version, the serial number and the algorithm of the signature.
        body.take(VERSION)?;
        body.take(INTEGER)?;
        body.take(SEQUENCE)?;
        let issuer = body.take_whole(SEQUENCE)?.to_vec();
        let mut valid = Reader(body.take(SEQUENCE)?);
        let valid = valid.time()?..valid.time()?;
        let subject = body.take_whole(SEQUENCE)?;
        let public_key = body.take_whole(SEQUENCE)?.to_vec();
        let mut names = Vec::new();
        if let Some(extensions) = body.take(EXTENSIONS) {
            let mut extensions = Reader(Reader(extensions).take(SEQUENCE)?);
            while let Some(extension) = extensions.take(SEQUENCE) {
                let mut extension = Reader(extension);
                if extension.take(OBJECT_ID)? == SUBJECT_ALT_NAME {
                    let _critical = extension.take(BOOLEAN);
                    let mut all = Reader(Reader(extension.take(OCTET_STRING)?).take(SEQUENCE)?);
                    while let Some((tag, content, _)) = all.next() {
                        names.extend(name(tag, content));
                    }
                }
            }
        }
        Some(Self {
            issuer,
            common_name: common_name(subject).unwrap_or_default(),
            subject: subject.to_vec(),
            valid,
            public_key,
            names,
        })
    }
}

/// Returns the bytes of the key in a `SubjectPublicKeyInfo`, without its algorithm.
pub(crate) fn key_bytes(public_key: &[u8]) -> Option<&[u8]> {
    let mut info = Reader(Reader(public_key).take(SEQUENCE)?);
    info.take(SEQUENCE)?;
    // The first byte is the number of unused bits at the end.
    info.take(BIT_STRING)?.strip_prefix(&[0])
}

fn common_name(subject: &[u8]) -> Option<String> {
    let mut parts = Reader(Reader(subject).take(SEQUENCE)?);
    while let Some(part) = parts.take(SET) {
        let mut part = Reader(Reader(part).take(SEQUENCE)?);
        if part.take(OBJECT_ID)? == COMMON_NAME {
            return String::from_utf8(part.next()?.1.to_vec()).ok();
        }
    }
    None
}

fn name(tag: u8, content: &[u8]) -> Option<String> {
    match tag {
        DNS_NAME | URI => String::from_utf8(content.to_vec()).ok(),
        IP_ADDRESS => {
            let v4 = <[u8; 4]>::try_from(content).map(|it| IpAddr::from(Ipv4Addr::from(it)));
            let v6 = <[u8; 16]>::try_from(content).map(|it| IpAddr::from(Ipv6Addr::from(it)));
            v4.or(v6).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

/// Reads DER elements one after the other.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Returns the tag, the content and all bytes of the next element.
    fn next(&mut self) -> Option<(u8, &'a [u8], &'a [u8])> {
        let [tag, length, ..] = *self.0 else {
            return None;
        };
        let (start, length) = match length {
            ..=0x7F => (2, usize::from(length)),
            // Certificates are smaller than 4 GiB, so that four digits of the length are enough.
            0x81..=0x84 => {
                let start = 2 + usize::from(length & 0x7F);
                let digits = self.0.get(2..start)?.iter();
                (
                    start,
                    digits.fold(0, |all, digit| all << 8 | usize::from(*digit)),
                )
            }
            _ => return None,
        };
        let (whole, rest) = self.0.split_at_checked(start.checked_add(length)?)?;
        self.0 = rest;
        Some((tag, &whole[start..], whole))
    }

    /// Returns the content of the next element if it has this tag. Otherwise, the element remains the next one.
    fn take(&mut self, tag: u8) -> Option<&'a [u8]> {
        (self.0.first() == Some(&tag))
            .then(|| self.next())?
            .map(|it| it.1)
    }

    fn take_whole(&mut self, tag: u8) -> Option<&'a [u8]> {
        (self.0.first() == Some(&tag))
            .then(|| self.next())?
            .map(|it| it.2)
    }

    /// Reads `YYMMDDhhmmssZ` (`UTCTime`, from 1950 to 2049) or `YYYYMMDDhhmmssZ` (`GeneralizedTime`).
    fn time(&mut self) -> Option<SystemTime> {
        let (tag, text, _) = self.next()?;
        let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
        let (year, rest) = text.split_at_checked(if tag == UTC_TIME { 2 } else { 4 })?;
        let year: i32 = year.parse().ok()?;
        let year = match (tag, year) {
            (UTC_TIME, 50..) => 1900 + year,
            (UTC_TIME, _) => 2000 + year,
            _ => year,
        };
        let part = |at: usize| rest.get(at..at + 2)?.parse::<u8>().ok();
        let (month, day) = (part(0)?, part(2)?);
        if !(1..=12).contains(&month) || !(1..=31).contains(&day) {
            return None;
        }
        // The day is added afterwards, because `date_time_ymd` panics if the month is too short.
        let month = date_time_ymd(year, month, 1).unix_timestamp();
        let [hours, minutes, seconds] = [part(4)?, part(6)?, part(8)?].map(i64::from);
        let day = i64::from(day - 1) * 86_400;
        let seconds = month + day + hours * 3600 + minutes * 60 + seconds;
        let from_epoch = Duration::from_secs(seconds.unsigned_abs());
        if seconds < 0 {
            SystemTime::UNIX_EPOCH.checked_sub(from_epoch)
        } else {
            SystemTime::UNIX_EPOCH.checked_add(from_epoch)
        }
    }
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0_u32, 0);
    for character in text
        .bytes()
        .filter(|it| !it.is_ascii_whitespace() && *it != b'=')
    {
        let value = match character {
            b'A'..=b'Z' => character - b'A',
            b'a'..=b'z' => character - b'a' + 26,
            b'0'..=b'9' => character - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        };
        bits = bits << 6 | u32::from(value);
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push(u8::try_from(bits >> count & 0xFF).ok()?);
        }
    }
    Some(bytes)
}

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OBJECT_ID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const DNS_NAME: u8 = 0x82;
const URI: u8 = 0x86;
const IP_ADDRESS: u8 = 0x87;
const VERSION: u8 = 0xA0;
const EXTENSIONS: u8 = 0xA3;
const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
const SUBJECT_ALT_NAME: [u8; 3] = [0x55, 0x1D, 0x11];
