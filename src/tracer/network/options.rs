//! Socket options, with the defaults, limits and errors of Linux. The defaults are those of an unconfigured kernel, so
//! that the machine's settings do not affect a run.

use std::collections::BTreeMap;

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
    const OFF: Rule = Rule::Flag { default: false };
    const ON: Rule = Rule::Flag { default: true };
    let range = |min, max, default| Rule::Range { min, max, default };
    let buffer = |min, tcp| Rule::Buffer { min, default: if is_datagram { MAX_BUFFER_BYTES } else { tcp } };
    Some(match option {
        REUSE_ADDRESS
        | REUSE_PORT
        | TIMESTAMP
        | TIMESTAMP_NS
        | V6_ONLY
        | (SOL_SOCKET, libc::SO_KEEPALIVE | libc::SO_BROADCAST | libc::SO_OOBINLINE | libc::SO_DONTROUTE)
        | (IPPROTO_TCP, libc::TCP_NODELAY | libc::TCP_CORK)
        | (IPPROTO_IP, libc::IP_PKTINFO | libc::IP_RECVERR | libc::IP_RECVTTL | libc::IP_RECVTOS | libc::IP_FREEBIND)
        | (IPPROTO_IPV6, libc::IPV6_RECVPKTINFO | libc::IPV6_RECVERR | libc::IPV6_RECVHOPLIMIT) => OFF,
        (IPPROTO_TCP, libc::TCP_QUICKACK)
        | (IPPROTO_IP, libc::IP_MULTICAST_LOOP)
        | (IPPROTO_IPV6, libc::IPV6_MULTICAST_LOOP) => ON,
        SEND_BUFFER => buffer(4_608, 16_384),
        RECEIVE_BUFFER => buffer(2_304, 131_072),
        LOW_WATER_MARK => Rule::LowWaterMark,
        SEND_TIMEOUT | RECEIVE_TIMEOUT => Rule::Timeout,
        LINGER => Rule::Linger,
        (SOL_SOCKET, libc::SO_PRIORITY) => range(i32::MIN, i32::MAX, 0),
        (IPPROTO_TCP, libc::TCP_KEEPIDLE) => range(1, 32_767, 7_200),
        (IPPROTO_TCP, libc::TCP_KEEPINTVL) => range(1, 32_767, 75),
        (IPPROTO_TCP, libc::TCP_KEEPCNT) => range(1, 127, 9),
        (IPPROTO_TCP, libc::TCP_SYNCNT) => range(1, 127, 6),
        (IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => range(0, i32::MAX, 0),
        (IPPROTO_TCP, libc::TCP_MAXSEG) => range(0, 32_767, 536),
        (IPPROTO_TCP, libc::TCP_LINGER2) => range(i32::MIN, i32::MAX, 60),
        (IPPROTO_TCP, libc::TCP_CONGESTION) => Rule::Algorithm,
        (IPPROTO_IP, libc::IP_TOS) => Rule::ServiceType,
        (IPPROTO_IP, libc::IP_TTL) => Rule::Byte { min: 1, default: DEFAULT_TTL },
        (IPPROTO_IPV6, libc::IPV6_UNICAST_HOPS) => Rule::Byte { min: 0, default: DEFAULT_TTL },
        (IPPROTO_IP, libc::IP_MULTICAST_TTL) | (IPPROTO_IPV6, libc::IPV6_MULTICAST_HOPS) => {
            Rule::Byte { min: 0, default: 1 }
        }
        (IPPROTO_IP, libc::IP_MTU_DISCOVER) | (IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER) => range(0, 5, 1),
        // A program would rely on kernel TLS if this option appeared to work.
        (IPPROTO_TCP, libc::TCP_ULP) => return None,
        (IPPROTO_TCP, 1..=LAST_TCP_OPTION)
        | (IPPROTO_IP, 1..=LAST_IP_OPTION)
        | (IPPROTO_IPV6, 1..=LAST_IPV6_OPTION) => Rule::Unchecked,
        _ => return None,
    })
}

/// Returns whether an option is left to the underlying Unix socket.
pub(crate) fn is_left_to_kernel(option: OptionName) -> bool {
    option.0 == SOL_SOCKET && rule(option, false).is_none()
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

/// Decodes a `timeval`.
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
        Ok(default.to_ne_bytes().to_vec())
    }

    /// Checks and stores an option's value.
    pub(super) fn set(&mut self, option: OptionName, is_datagram: bool, value: &[u8]) -> Result<(), Errno> {
        let number = match value.first_chunk() {
            Some(bytes) => Ok(i32::from_ne_bytes(*bytes)),
            // The options of IPv4 may be given as a single byte.
            None if option.0 == IPPROTO_IP => Ok(value.first().copied().unwrap_or(0).into()),
            None => Err(Errno::INVAL),
        };
        let within = |min, max| number.ok().filter(|number| (min..=max).contains(number)).ok_or(Errno::INVAL);
        let encode = |number: i32| number.to_ne_bytes().to_vec();
        let unknown = if option.0 == IPPROTO_TCP && option.1 != libc::TCP_ULP && number.is_err() {
            Errno::INVAL
        } else {
            Errno::NOPROTOOPT
        };
        let stored = match rule(option, is_datagram).ok_or(unknown)? {
            Rule::Flag { .. } => encode((number? != 0).into()),
            Rule::Range { min, max, .. } => encode(within(min, max)?),
            Rule::Byte { default, .. } if number == Ok(-1) => encode(default),
            Rule::Byte { min, .. } => encode(within(min, 255)?),
            Rule::Buffer { min, .. } => {
                let size = number.map(|size| if size < 0 { i32::MAX } else { size })?;
                encode((2 * size.min(MAX_BUFFER_BYTES)).max(min))
            }
            Rule::LowWaterMark => encode(if number? < 0 { i32::MAX } else { number?.max(1) }),
            Rule::ServiceType => encode(number? & if is_datagram { 0xff } else { 0xfc }),
            Rule::Timeout => match timeval(value).ok_or(Errno::INVAL)? {
                (seconds, micros @ 0..1_000_000) => [seconds.to_ne_bytes(), micros.to_ne_bytes()].concat(),
                _ => return Err(Errno::DOM),
            },
            Rule::Linger => {
                let seconds = value.get(4..8).ok_or(Errno::INVAL)?;
                // Turning the option off keeps the former time.
                let former = self.get(option, is_datagram)?;
                [&encode((number? != 0).into())[..], if number? == 0 { &former[4..] } else { seconds }].concat()
            }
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
        let (seconds, micros) = timeval(self.0.get(&option)?).filter(|value| *value != (0, 0))?;
        // A negative timeout makes calls fail at once, and one of more than a century never expires.
        let Ok(seconds) = u64::try_from(seconds) else { return Some(Duration::ZERO) };
        let seconds = u32::try_from(seconds).ok()?;
        Some(Duration::from_secs(seconds.into()) + Duration::from_micros(micros.unsigned_abs()))
    }

    /// Returns the keepalive settings of a TCP socket, if `SO_KEEPALIVE` is on.
    pub(super) fn keepalive(&self) -> Option<Keepalive> {
        if !self.is_on((SOL_SOCKET, libc::SO_KEEPALIVE)) {
            return None;
        }
        let value = |name| Some(u32::from_ne_bytes(*self.get((IPPROTO_TCP, name), false).ok()?.first_chunk()?));
        let seconds = |name| value(name).map(|seconds| Duration::from_secs(seconds.into()));
        let (idle, interval) = (seconds(libc::TCP_KEEPIDLE)?, seconds(libc::TCP_KEEPINTVL)?);
        // As in Linux, `TCP_USER_TIMEOUT` overrides `TCP_KEEPCNT`.
        let probes = match self.user_timeout() {
            Some(timeout) => {
                let probes = timeout.saturating_sub(idle).as_millis().div_ceil(interval.as_millis());
                u32::try_from(probes.max(1)).expect("the timeout is an `int` of milliseconds")
            }
            None => value(libc::TCP_KEEPCNT)?,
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
        self.is_on(LINGER) && self.0[&LINGER][4..] == [0; 4]
    }
}

/// Pads or truncates the name of a congestion control algorithm.
fn algorithm(name: &[u8]) -> Vec<u8> {
    let mut padded = name[..name.len().min(ALGORITHM_NAME_BYTES - 1)].to_vec();
    padded.resize(ALGORITHM_NAME_BYTES, 0);
    padded
}
