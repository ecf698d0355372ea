//! Socket options, with the defaults, limits and errors of Linux. The defaults are those of an unconfigured kernel, so
//! that the machine's settings do not affect a run.

use std::collections::BTreeMap;
use std::mem::offset_of;
use std::ops::{Range, RangeInclusive};

use libc::{IPPROTO_IP, IPPROTO_IPV6, IPPROTO_TCP, SOL_SOCKET};
use rustix::io::Errno;

use super::address::Family;
use gossip_gloomers_runtime::time::Duration;

/// An option's level and name.
pub(crate) type OptionName = (i32, i32);

pub(super) const REUSE_ADDRESS: OptionName = (SOL_SOCKET, libc::SO_REUSEADDR);
pub(super) const REUSE_PORT: OptionName = (SOL_SOCKET, libc::SO_REUSEPORT);
pub(super) const SEND_BUFFER: OptionName = (SOL_SOCKET, libc::SO_SNDBUF);
pub(super) const RECEIVE_BUFFER: OptionName = (SOL_SOCKET, libc::SO_RCVBUF);
pub(super) const V6_ONLY: OptionName = (IPPROTO_IPV6, libc::IPV6_V6ONLY);
pub(super) const TIMESTAMP: OptionName = (SOL_SOCKET, libc::SO_TIMESTAMP);
pub(super) const TIMESTAMP_NS: OptionName = (SOL_SOCKET, libc::SO_TIMESTAMPNS);
pub(crate) const LOW_WATER_MARK: OptionName = (SOL_SOCKET, libc::SO_RCVLOWAT);
pub(crate) const SEND_TIMEOUT: OptionName = (SOL_SOCKET, libc::SO_SNDTIMEO);
pub(crate) const RECEIVE_TIMEOUT: OptionName = (SOL_SOCKET, libc::SO_RCVTIMEO);
const LINGER: OptionName = (SOL_SOCKET, libc::SO_LINGER);

/// The default of `rmem_max` and `wmem_max`, and the default buffer size of a UDP socket.
pub(super) const MAX_BUFFER_BYTES: i32 = 212_992;
/// The default number of hops of a packet.
pub(super) const DEFAULT_TTL: i32 = 64;
/// The maximum size of an option's value. Longer values are truncated.
pub(crate) const MAX_OPTION_BYTES: usize = 256;
/// The size of the name of a congestion control algorithm (`TCP_CA_NAME_MAX`).
const ALGORITHM_NAME_BYTES: usize = 16;
/// The highest option names of TCP, IPv4 and IPv6. The names up to these that have no [`Rule`] are stored unchecked.
const LAST_TCP_OPTION: i32 = 46;
const LAST_IP_OPTION: i32 = 52;
const LAST_IPV6_OPTION: i32 = 78;

/// The smallest buffer sizes (`SOCK_MIN_SNDBUF` and `SOCK_MIN_RCVBUF`).
const MIN_SEND_BUFFER: i32 = 4_608;
const MIN_RECEIVE_BUFFER: i32 = 2_304;
/// The default buffer sizes of a TCP socket (`tcp_wmem` and `tcp_rmem`).
const TCP_SEND_BUFFER: i32 = 16_384;
const TCP_RECEIVE_BUFFER: i32 = 131_072;
/// The bits of the type of service in an IP header, and those of them that notify of congestion (`INET_ECN_MASK`).
const TOS_MASK: i32 = 0xff;
const ECN_MASK: i32 = 0b11;
/// The value that selects the default of a [`Rule::Byte`].
const USE_DEFAULT: i32 = -1;
/// The bytes of the time in a `struct linger`.
const LINGER_SECONDS: Range<usize> = offset_of!(libc::linger, l_linger)..size_of::<libc::linger>();
const MICROS_PER_SECOND: i64 = 1_000_000;

/// The values that an option accepts.
#[derive(Debug, Clone, Copy)]
enum Rule {
    /// Any integer, which is stored as 0 or 1.
    Flag {
        default: bool,
    },
    /// An integer from `min` to `max`.
    Range {
        min: i32,
        max: i32,
        default: i32,
    },
    /// An integer from `min` to 255, or -1 for the default.
    Byte {
        min: i32,
        default: i32,
    },
    /// A buffer size, which the kernel doubles.
    Buffer {
        min: i32,
        default: i32,
    },
    /// A number of bytes. Zero stands for one, and a negative number for the maximum.
    LowWaterMark,
    /// The type of service. TCP reserves the two bits for congestion notification.
    ServiceType,
    Timeout,
    Linger,
    /// The name of a congestion control algorithm.
    Algorithm,
    Unchecked,
}

/// Returns the rule of an option, or `None` if the tracer does not store the option.
fn rule(option: OptionName, is_datagram: bool) -> Option<Rule> {
    match option {
        (SOL_SOCKET, name) => socket_rule(name, is_datagram),
        (IPPROTO_TCP, name) => tcp_rule(name),
        (IPPROTO_IP, name) => ipv4_rule(name),
        (IPPROTO_IPV6, name) => ipv6_rule(name),
        _ => None,
    }
}

/// Returns the rule of an option in `socket(7)`, if the tracer stores the option.
fn socket_rule(name: i32, is_datagram: bool) -> Option<Rule> {
    let default_size = |tcp_default| if is_datagram { MAX_BUFFER_BYTES } else { tcp_default };
    Some(match name {
        libc::SO_REUSEADDR
        | libc::SO_REUSEPORT
        | libc::SO_TIMESTAMP
        | libc::SO_TIMESTAMPNS
        | libc::SO_KEEPALIVE
        | libc::SO_BROADCAST
        | libc::SO_OOBINLINE
        | libc::SO_DONTROUTE => Rule::Flag { default: false },
        libc::SO_SNDBUF => Rule::Buffer { min: MIN_SEND_BUFFER, default: default_size(TCP_SEND_BUFFER) },
        libc::SO_RCVBUF => Rule::Buffer { min: MIN_RECEIVE_BUFFER, default: default_size(TCP_RECEIVE_BUFFER) },
        libc::SO_RCVLOWAT => Rule::LowWaterMark,
        libc::SO_SNDTIMEO | libc::SO_RCVTIMEO => Rule::Timeout,
        libc::SO_LINGER => Rule::Linger,
        libc::SO_PRIORITY => Rule::Range { min: i32::MIN, max: i32::MAX, default: 0 },
        _ => return None,
    })
}

/// Returns the rule of an option in `tcp(7)`, with the limits and defaults of Linux.
fn tcp_rule(name: i32) -> Option<Rule> {
    Some(match name {
        libc::TCP_NODELAY | libc::TCP_CORK => Rule::Flag { default: false },
        libc::TCP_QUICKACK => Rule::Flag { default: true },
        libc::TCP_KEEPIDLE => Rule::Range { min: 1, max: 32_767, default: 7_200 },
        libc::TCP_KEEPINTVL => Rule::Range { min: 1, max: 32_767, default: 75 },
        libc::TCP_KEEPCNT => Rule::Range { min: 1, max: 127, default: 9 },
        libc::TCP_SYNCNT => Rule::Range { min: 1, max: 127, default: 6 },
        libc::TCP_USER_TIMEOUT => Rule::Range { min: 0, max: i32::MAX, default: 0 },
        libc::TCP_MAXSEG => Rule::Range { min: 0, max: 32_767, default: 536 },
        libc::TCP_LINGER2 => Rule::Range { min: i32::MIN, max: i32::MAX, default: 60 },
        libc::TCP_CONGESTION => Rule::Algorithm,
        // A program would rely on kernel TLS if this option appeared to work.
        libc::TCP_ULP => return None,
        _ if (1..=LAST_TCP_OPTION).contains(&name) => Rule::Unchecked,
        _ => return None,
    })
}

/// Returns the rule of an option in `ip(7)`, with the limits and defaults of Linux.
fn ipv4_rule(name: i32) -> Option<Rule> {
    Some(match name {
        libc::IP_PKTINFO | libc::IP_RECVERR | libc::IP_RECVTTL | libc::IP_RECVTOS | libc::IP_FREEBIND => {
            Rule::Flag { default: false }
        }
        libc::IP_MULTICAST_LOOP => Rule::Flag { default: true },
        libc::IP_TOS => Rule::ServiceType,
        libc::IP_TTL => Rule::Byte { min: 1, default: DEFAULT_TTL },
        libc::IP_MULTICAST_TTL => Rule::Byte { min: 0, default: 1 },
        libc::IP_MTU_DISCOVER => Rule::Range { min: 0, max: 5, default: 1 },
        _ if (1..=LAST_IP_OPTION).contains(&name) => Rule::Unchecked,
        _ => return None,
    })
}

/// Returns the rule of an option in `ipv6(7)`, with the limits and defaults of Linux.
fn ipv6_rule(name: i32) -> Option<Rule> {
    Some(match name {
        libc::IPV6_V6ONLY | libc::IPV6_RECVPKTINFO | libc::IPV6_RECVERR | libc::IPV6_RECVHOPLIMIT => {
            Rule::Flag { default: false }
        }
        libc::IPV6_MULTICAST_LOOP => Rule::Flag { default: true },
        libc::IPV6_UNICAST_HOPS => Rule::Byte { min: 0, default: DEFAULT_TTL },
        libc::IPV6_MULTICAST_HOPS => Rule::Byte { min: 0, default: 1 },
        libc::IPV6_MTU_DISCOVER => Rule::Range { min: 0, max: 5, default: 1 },
        _ if (1..=LAST_IPV6_OPTION).contains(&name) => Rule::Unchecked,
        _ => return None,
    })
}

/// Returns whether an option is left to the underlying Unix socket.
pub(crate) fn is_left_to_kernel(option: OptionName) -> bool {
    matches!(option, (SOL_SOCKET, _)) && rule(option, false).is_none()
}

/// Returns whether a socket has the protocol to which an option level belongs.
pub(super) const fn has_level(level: i32, family: Family, is_datagram: bool) -> bool {
    match level {
        SOL_SOCKET | IPPROTO_IP => true,
        IPPROTO_TCP => !is_datagram,
        libc::IPPROTO_UDP => is_datagram,
        IPPROTO_IPV6 => matches!(family, Family::V6),
        _ => false,
    }
}

/// Decodes the `int` at the start of an option's value.
fn decode_integer(level: i32, value: &[u8]) -> Result<i32, Errno> {
    match value.first_chunk() {
        Some(bytes) => Ok(i32::from_ne_bytes(*bytes)),
        // The options of IPv4 may be given as a single byte.
        None if level == IPPROTO_IP => Ok(value.first().copied().unwrap_or(0).into()),
        None => Err(Errno::INVAL),
    }
}

pub(super) fn encode_integer(integer: i32) -> Vec<u8> {
    integer.to_ne_bytes().to_vec()
}

fn encode_within(integer: i32, allowed: RangeInclusive<i32>) -> Result<Vec<u8>, Errno> {
    if allowed.contains(&integer) { Ok(encode_integer(integer)) } else { Err(Errno::INVAL) }
}

const fn max_if_negative(size: i32) -> i32 {
    if size < 0 { i32::MAX } else { size }
}

/// Returns the error for an attempt to set an option that has no rule.
fn unknown_option_error((level, name): OptionName, value: &[u8]) -> Errno {
    // TCP reads an integer before it looks at the name, except for `TCP_ULP`, whose value is a string.
    let needs_integer = level == IPPROTO_TCP && name != libc::TCP_ULP;
    if needs_integer && decode_integer(level, value).is_err() { Errno::INVAL } else { Errno::NOPROTOOPT }
}

/// Returns the size of a socket buffer. Linux doubles the requested size, to leave room for its bookkeeping.
fn granted_buffer_size(requested: i32, min: i32) -> i32 {
    let capped = max_if_negative(requested).min(MAX_BUFFER_BYTES);
    (2 * capped).max(min)
}

/// Returns the `timeval` at the start of an option's value, if it is valid.
fn checked_timeout(value: &[u8]) -> Result<Vec<u8>, Errno> {
    let (seconds, micros) = timeval(value).ok_or(Errno::INVAL)?;
    if !(0..MICROS_PER_SECOND).contains(&micros) {
        return Err(Errno::DOM);
    }
    Ok([seconds.to_ne_bytes(), micros.to_ne_bytes()].concat())
}

/// Returns the `struct linger` that replaces `former`. Turning the option off keeps the former time.
fn updated_linger(former: &[u8], requested: &[u8]) -> Result<Vec<u8>, Errno> {
    let requested_seconds = requested.get(LINGER_SECONDS).ok_or(Errno::INVAL)?;
    let is_on = decode_integer(SOL_SOCKET, requested)? != 0;
    let seconds = if is_on { requested_seconds } else { &former[LINGER_SECONDS] };
    Ok([&i32::from(is_on).to_ne_bytes()[..], seconds].concat())
}

/// Decodes a `timeval` into seconds and microseconds.
fn timeval(value: &[u8]) -> Option<(i64, i64)> {
    let (seconds, rest) = value.split_first_chunk()?;
    Some((i64::from_ne_bytes(*seconds), i64::from_ne_bytes(*rest.first_chunk()?)))
}

/// When a connection sends keepalive probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Keepalive {
    /// The silence before the first probe.
    pub(super) idle: Duration,
    pub(super) interval: Duration,
    /// The number of unanswered probes after which the connection fails.
    pub(super) probes: u32,
}

/// The options that a program has set on a socket, in the form in which `getsockopt` returns them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options(BTreeMap<OptionName, Vec<u8>>);

impl Options {
    /// Returns an option's value or its default.
    pub(super) fn get(&self, option: OptionName, is_datagram: bool) -> Result<Vec<u8>, Errno> {
        if let Some(value) = self.0.get(&option) {
            return Ok(value.clone());
        }
        let default = match rule(option, is_datagram).ok_or(Errno::NOPROTOOPT)? {
            Rule::Flag { default } => default.into(),
            Rule::Range { default, .. } | Rule::Byte { default, .. } | Rule::Buffer { default, .. } => default,
            Rule::LowWaterMark => 1,
            Rule::ServiceType | Rule::Unchecked => 0,
            Rule::Timeout => return Ok(vec![0; size_of::<libc::timeval>()]),
            Rule::Linger => return Ok(vec![0; size_of::<libc::linger>()]),
            Rule::Algorithm => return Ok(algorithm(b"cubic")),
        };
        Ok(encode_integer(default))
    }

    /// Checks and stores an option's value.
    pub(super) fn set(&mut self, option: OptionName, is_datagram: bool, value: &[u8]) -> Result<(), Errno> {
        let rule = rule(option, is_datagram).ok_or_else(|| unknown_option_error(option, value))?;
        let (level, _) = option;
        // A value that is too short for an integer fails only under the rules that need one.
        let integer = decode_integer(level, value);

        let stored = match rule {
            Rule::Flag { .. } => encode_integer(i32::from(integer? != 0)),
            Rule::Range { min, max, .. } => encode_within(integer?, min..=max)?,
            Rule::Byte { default, .. } if integer == Ok(USE_DEFAULT) => encode_integer(default),
            Rule::Byte { min, .. } => encode_within(integer?, min..=u8::MAX.into())?,
            Rule::Buffer { min, .. } => encode_integer(granted_buffer_size(integer?, min)),
            Rule::LowWaterMark => encode_integer(max_if_negative(integer?).max(1)),
            Rule::ServiceType if is_datagram => encode_integer(integer? & TOS_MASK),
            Rule::ServiceType => encode_integer(integer? & TOS_MASK & !ECN_MASK),
            Rule::Timeout => checked_timeout(value)?,
            Rule::Linger => updated_linger(&self.get(option, is_datagram)?, value)?,
            Rule::Algorithm => algorithm(value),
            Rule::Unchecked => value.to_vec(),
        };
        self.0.insert(option, stored);
        Ok(())
    }

    /// Returns the value of an integer option, if the program has set it.
    pub(crate) fn number(&self, option: OptionName) -> Option<usize> {
        usize::try_from(i32::from_ne_bytes(*self.0.get(&option)?.first_chunk()?)).ok()
    }

    /// Returns whether the program has turned a flag on.
    pub(super) fn is_on(&self, option: OptionName) -> bool {
        self.number(option) == Some(1)
    }

    /// Returns the value of a timeout option, or `None` if calls wait indefinitely.
    pub(crate) fn timeout(&self, option: OptionName) -> Option<Duration> {
        /// A longer timeout, which is more than a century, never expires.
        const MAX_SECONDS: i64 = u32::MAX as i64;

        let (seconds, micros) = timeval(self.0.get(&option)?)?;
        let is_disabled = seconds == 0 && micros == 0;
        if is_disabled || seconds > MAX_SECONDS {
            return None;
        }
        if seconds < 0 {
            // A negative timeout makes calls fail at once.
            return Some(Duration::ZERO);
        }
        Some(Duration::from_secs(seconds.unsigned_abs()) + Duration::from_micros(micros.unsigned_abs()))
    }

    /// Returns the value or the default of an integer option of TCP.
    fn tcp_integer(&self, name: i32) -> Option<u32> {
        let value = self.get((IPPROTO_TCP, name), false).ok()?;
        Some(u32::from_ne_bytes(*value.first_chunk()?))
    }

    /// Returns the keepalive settings of a TCP socket, if `SO_KEEPALIVE` is on.
    pub(super) fn keepalive(&self) -> Option<Keepalive> {
        if !self.is_on((SOL_SOCKET, libc::SO_KEEPALIVE)) {
            return None;
        }
        let idle = Duration::from_secs(self.tcp_integer(libc::TCP_KEEPIDLE)?.into());
        let interval = Duration::from_secs(self.tcp_integer(libc::TCP_KEEPINTVL)?.into());

        // As in Linux, `TCP_USER_TIMEOUT` overrides `TCP_KEEPCNT`.
        let probes = match self.user_timeout() {
            Some(timeout) => {
                let probing_time = timeout.saturating_sub(idle);
                // `TCP_KEEPINTVL` is at least one second.
                let probes = probing_time.as_millis().div_ceil(interval.as_millis());
                u32::try_from(probes.max(1)).expect("the timeout is an `int` of milliseconds")
            }
            None => self.tcp_integer(libc::TCP_KEEPCNT)?,
        };
        Some(Keepalive { idle, interval, probes })
    }

    /// Returns how long data may stay unacknowledged, if `TCP_USER_TIMEOUT` is set.
    pub(super) fn user_timeout(&self) -> Option<Duration> {
        let millis = self.number((IPPROTO_TCP, libc::TCP_USER_TIMEOUT)).filter(|millis| *millis > 0)?;
        Some(Duration::from_millis(millis as u64))
    }

    /// Returns whether closing the socket resets its connection, because `SO_LINGER` is on with a time of zero.
    pub(super) fn resets_on_close(&self) -> bool {
        self.is_on(LINGER) && self.0[&LINGER][LINGER_SECONDS] == 0_i32.to_ne_bytes()
    }
}

/// Pads or truncates the name of a congestion control algorithm.
fn algorithm(name: &[u8]) -> Vec<u8> {
    let mut padded = name[..name.len().min(ALGORITHM_NAME_BYTES - 1)].to_vec();
    padded.resize(ALGORITHM_NAME_BYTES, 0);
    padded
}
