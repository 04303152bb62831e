//! [`TraceContext`]: the trace of a call, as it is sent in metadata.

use std::fmt;

use super::names::{TRACEPARENT, TRACESTATE};
use crate::{message::Metadata, platform::random_u64};

/// The trace of a call, in the format of the [W3C Trace Context recommendation](https://www.w3.org/TR/trace-context/): the trace, the
/// caller's span, and flags.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TraceContext {
    /// Identifies the trace. Never zero.
    pub trace_id: u128,
    /// Identifies the caller's span. Never zero.
    pub span_id: u64,
    /// Bit 0 is set if the caller may have recorded its span.
    pub flags: u8,
}

impl TraceContext {
    /// Creates a new trace.
    #[must_use]
    pub fn generate(sampled: bool) -> Self {
        Self {
            // Setting one bit excludes the invalid identifier zero.
            trace_id: u128::from(random_u64() | 1) << 64 | u128::from(random_u64()),
            span_id: random_u64() | 1,
            flags: u8::from(sampled),
        }
    }

    /// Creates a new span in the same trace.
    #[must_use]
    pub fn child(self) -> Self {
        Self {
            span_id: random_u64() | 1,
            ..self
        }
    }

    /// Reads the trace from the metadata of a request. Returns `None` if the metadata contains no valid trace.
    #[must_use]
    pub fn extract(metadata: &Metadata) -> Option<Self> {
        Self::parse(metadata.get(TRACEPARENT)?)
    }

    /// Writes the trace to the metadata of a request and replaces an existing trace.
    pub fn inject(self, metadata: &mut Metadata) {
        metadata.set(TRACEPARENT, Box::<[u8]>::from(self.text()).into());
    }

    /// Reads the trace from `metadata`, or creates a new trace if there is no valid one. In that case, the state of tracing systems is
    /// removed, because it belongs to the old trace.
    #[must_use]
    pub fn extract_or_generate(metadata: &mut Metadata, sampled: bool) -> Self {
        Self::extract(metadata).unwrap_or_else(|| {
            metadata.remove(TRACESTATE);
            Self::generate(sampled)
        })
    }

    fn text(self) -> [u8; FIXED_LEN] {
        let mut text = [b'-'; FIXED_LEN];
        put_hex([0], &mut text[..2]);
        put_hex(self.trace_id.to_be_bytes(), &mut text[3..35]);
        put_hex(self.span_id.to_be_bytes(), &mut text[36..52]);
        put_hex([self.flags], &mut text[53..]);
        text
    }

    fn parse(text: &str) -> Option<Self> {
        let (fixed, rest) = text.split_at_checked(FIXED_LEN)?;
        let mut parts = fixed.split('-');
        let version = hex(parts.next()?, 2)?;
        let trace_id = hex(parts.next()?, 32)?;
        let span_id = hex(parts.next()?, 16)?;
        let flags = hex(parts.next()?, 2)?;
        // A later version may append further fields after a dash.
        let ends_well = rest.is_empty() || (version > 0 && rest.starts_with('-'));
        if !ends_well || version == 0xff || trace_id == 0 || span_id == 0 {
            return None;
        }
        Some(Self {
            trace_id,
            span_id: u64::try_from(span_id).ok()?,
            flags: u8::try_from(flags).ok()?,
        })
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.text()))
    }
}

impl fmt::Debug for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Writes lower-case digits. Each traced call needs them, and `write!` is much slower.
#[inline(always)]
fn put_hex<const N: usize>(bytes: [u8; N], out: &mut [u8]) {
    static PAIRS: [[u8; 2]; 256] = {
        let (digits, mut pairs, mut byte) = (b"0123456789abcdef", [[0; 2]; 256], 0);
        while byte < 256 {
            pairs[byte] = [digits[byte >> 4], digits[byte & 15]];
            byte += 1;
        }
        pairs
    };
    for (pair, byte) in out.as_chunks_mut().0.iter_mut().zip(bytes) {
        *pair = PAIRS[usize::from(byte)];
    }
}

fn hex(digits: &str, len: usize) -> Option<u128> {
    if digits.len() != len {
        return None;
    }
    digits.bytes().try_fold(0, |number, digit| {
        let value = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return None,
        };
        Some(number << 4 | u128::from(value))
    })
}

/// Length of `00-`, 32 digits, `-`, 16 digits, `-` and 2 digits.
const FIXED_LEN: usize = 55;

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    const SPAN: &str = "b7ad6b7169203331";

    #[test]
    fn only_valid_traceparents_are_accepted() {
        let zeros = "0".repeat(32);
        for (text, is_one) in [
            (format!("00-{TRACE}-{SPAN}-01"), true),
            (format!("00-{TRACE}-{SPAN}-ff"), true),
            (format!("cc-{TRACE}-{SPAN}-01-what-comes"), true),
            (format!("00-{TRACE}-{SPAN}-01-no"), false),
            (format!("cc-{TRACE}-{SPAN}-01.no"), false),
            (format!("ff-{TRACE}-{SPAN}-01"), false),
            (format!("00-{zeros}-{SPAN}-01"), false),
            (format!("00-{TRACE}-{}-01", &zeros[..16]), false),
            (format!("00-{}-{SPAN}-01", TRACE.to_uppercase()), false),
            (format!("00-{TRACE}{SPAN}-01-"), false),
            (format!("00-{TRACE}-{SPAN}-0"), false),
            ("ü".repeat(60), false),
            (String::new(), false),
        ] {
            let parsed = TraceContext::parse(&text);
            assert_eq!(parsed.is_some(), is_one, "{text}");
            if let Some(parsed) = parsed {
                assert_eq!(parsed.to_string()[3..55], text[3..55]);
            }
        }
    }

    #[test]
    fn a_trace_survives_metadata() {
        let trace = TraceContext::generate(true);
        let mut metadata = Metadata::new();
        trace.inject(&mut metadata);
        assert_eq!(TraceContext::extract(&metadata), Some(trace));
        let child = trace.child();
        assert_eq!(child.trace_id, trace.trace_id);
        assert_ne!(child.span_id, trace.span_id);
        child.inject(&mut metadata);
        assert_eq!(metadata.len(), 1);
    }

    #[test]
    fn a_new_trace_drops_the_old_state() {
        let mut metadata = Metadata::new();
        metadata.append(TRACEPARENT, "nonsense").unwrap();
        metadata.append(TRACESTATE, "vendor=1").unwrap();
        let _ = TraceContext::extract_or_generate(&mut metadata, false);
        assert_eq!(metadata.get(TRACESTATE), None);
    }
}
