//! W3C Trace Context: the values of the headers `traceparent` and `tracestate`.

use std::fmt;

const SAMPLED: u128 = 0x01;

/// The length of a `tracestate` that the specification asks to keep, and its limit on members.
const STATE_BYTES_MAX: usize = 512;
const STATE_MEMBERS_MAX: usize = 32;

/// A span's place in its trace. It is displayed as a `traceparent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Context {
    /// Never 0.
    pub trace_id: u128,
    /// Never 0.
    pub span_id: u64,
    /// Whether the span is recorded.
    pub is_sampled: bool,
}

impl Context {
    /// Reads a `traceparent`; `None` if it is invalid. A later version may have more fields, which
    /// are ignored.
    #[must_use]
    pub fn parse(traceparent: &str) -> Option<Self> {
        let mut fields = traceparent.trim_matches([' ', '\t']).split('-');
        let mut next_field = |digits| lower_hex(fields.next()?, digits);
        let version = next_field(2).filter(|version| *version != 0xff)?;
        let trace_id = next_field(32).filter(|id| *id != 0)?;
        let span_id = next_field(16).filter(|id| *id != 0)?.try_into().ok()?;
        let is_sampled = next_field(2)? & SAMPLED != 0;

        (version > 0 || fields.next().is_none()).then_some(Self {
            trace_id,
            span_id,
            is_sampled,
        })
    }
}

impl fmt::Display for Context {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "00-{:032x}-{:016x}-{:02x}",
            self.trace_id,
            self.span_id,
            u8::from(self.is_sampled)
        )
    }
}

fn lower_hex(field: &str, digits: usize) -> Option<u128> {
    let is_well_formed = field.len() == digits
        && field
            .bytes()
            .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    u128::from_str_radix(field, 16)
        .ok()
        .filter(|_| is_well_formed)
}

/// Joins the `tracestate` headers of a request. Members past the limits are dropped; if a member is
/// invalid, the result is empty.
pub fn tracestate<'a>(headers: impl Iterator<Item = &'a str>) -> String {
    let members = headers
        .flat_map(|header| header.split(','))
        .map(|member| member.trim_matches([' ', '\t']));

    let mut state = String::new();
    for member in members
        .filter(|member| !member.is_empty())
        .take(STATE_MEMBERS_MAX)
    {
        if !is_member(member) {
            return String::new();
        }

        let comma = if state.is_empty() { "" } else { "," };
        if state.len() + comma.len() + member.len() > STATE_BYTES_MAX {
            break;
        }
        state.extend([comma, member]);
    }

    state
}

fn is_member(member: &str) -> bool {
    let Some((key, value)) = member.split_once('=') else {
        return false;
    };

    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_key =
        key.starts_with(is_plain) && key.chars().all(|c| is_plain(c) || "_-*/@".contains(c));
    is_key && !value.is_empty() && value.chars().all(|c| matches!(c, ' '..='~') && c != '=')
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0123456789abcdef0123456789abcdef";
    const SPAN: &str = "00000000000000a1";

    fn parsed(pattern: &str) -> Option<Context> {
        Context::parse(&pattern.replace('T', TRACE).replace('S', SPAN))
    }

    #[test]
    fn a_valid_traceparent_gives_its_ids_and_the_sampled_bit() {
        let trace_id = 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef;
        for (pattern, is_sampled) in [
            ("00-T-S-01", true),
            ("00-T-S-00", false),
            ("00-T-S-03", true),
            ("00-T-S-fe", false),
            (" \t00-T-S-01\t ", true),
            ("01-T-S-01", true),
            ("fe-T-S-01-more-fields", true),
        ] {
            assert_eq!(
                parsed(pattern),
                Some(Context {
                    trace_id,
                    span_id: 0xa1,
                    is_sampled
                }),
                "{pattern}"
            );
        }

        assert_eq!(
            parsed("00-T-S-01").unwrap().to_string(),
            format!("00-{TRACE}-{SPAN}-01")
        );
    }

    #[test]
    fn an_invalid_traceparent_gives_nothing() {
        for pattern in [
            "",
            "00-T-S",
            "00-T-S-",
            "00-T-S-1",
            "00-T-S-001",
            "00-T-S-0A",
            "00-T-S-+1",
            "00-T-S-01-",
            "00-T-S-01-more",
            "00-T-S-01,00-T-S-01",
            "01-T-S-01more",
            "ff-T-S-01",
            "0-T-S-01",
            "0g-T-S-01",
            "00_T_S_01",
            "00-T0-S-01",
            "00-S-T-01",
            "00-T-S0-01",
            "00-0123456789ABCDEF0123456789ABCDEF-S-01",
            "00-00000000000000000000000000000000-S-01",
            "00-T-0000000000000000-01",
            "00-T-S-é",
        ] {
            assert_eq!(parsed(pattern), None, "{pattern}");
        }
    }

    #[test]
    fn a_tracestate_is_joined_limited_and_void_if_invalid() {
        let joined = |headers: &[&str]| tracestate(headers.iter().copied());
        assert_eq!(
            joined(&["a=1 , ,b@c=x y", "ot=th:8"]),
            "a=1,b@c=x y,ot=th:8"
        );

        for invalid in ["b", "B=1", "=1", "b=", "b=1=2", "b=\u{1}"] {
            assert_eq!(joined(&["a=1", invalid]), "", "{invalid}");
        }

        assert_eq!(joined(&["a=1"; 40]).split(',').count(), STATE_MEMBERS_MAX);
        let long = format!("a={}", "x".repeat(200));
        assert_eq!(joined(&[&long, &long, &long]), format!("{long},{long}"));
    }
}
