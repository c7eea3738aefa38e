//! MySQL and MariaDB ban a host that connects 100 times in a row without logging in, as a TCP check does.

/// The port of both servers.
pub const PORT: u16 = 3306;

/// The first byte of an error packet, and error 1129 in little-endian order.
const HOST_IS_BLOCKED: [u8; 3] = [0xff, 0x69, 0x04];

/// The length and the sequence number before each packet.
const HEADER: usize = 4;

/// Whether the first bytes from a server say that it has banned this host.
pub fn is_ban(greeting: &[u8]) -> bool {
    greeting.get(HEADER..).is_some_and(|packet| packet.starts_with(&HOST_IS_BLOCKED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_error_1129_is_a_ban() {
        assert!(is_ban(b"\x17\0\0\0\xff\x69\x04Host 'a' is blocked"));
        for other in [&b""[..], b"\x17\0\0\0\xff\x69", b"\x17\0\0\0\xff\x6a\x04", b"\x4a\0\0\0\x0a8.4.0\0"] {
            assert!(!is_ban(other), "{other:?}");
        }
    }
}
