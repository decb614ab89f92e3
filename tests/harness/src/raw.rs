//! Raw socket I/O, for requests that a well-behaved client would not send.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Context, Result};

/// The maximum number of response bytes read.
const RESPONSE_BYTES_MAX: u64 = 64 * 1024;

/// The response to a raw request.
#[derive(Debug)]
pub struct RawReply {
    /// The status code, if the response is HTTP.
    pub status: Option<u16>,
    /// Everything that was read.
    pub text: String,
    /// The number of body bytes sent before the node responded or closed the connection.
    pub body_bytes_sent: u64,
}

/// Sends a request head and a body of zeros. Stops early if the node responds or closes the connection.
pub fn send(address: SocketAddr, head: &[u8], body_bytes: u64, timeout: Duration) -> Result<RawReply> {
    let mut stream = TcpStream::connect_timeout(&address, timeout).context("cannot connect")?;
    stream.set_write_timeout(Some(timeout))?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(head)?;

    let chunk = [b'0'; 16 * 1024];
    let mut sent_bytes = 0;
    while sent_bytes < body_bytes {
        let size = chunk.len().min(usize::try_from(body_bytes - sent_bytes).unwrap_or(usize::MAX));
        // A node that rejects the request may close the connection mid-write. Its response can still be read.
        if stream.write_all(&chunk[..size]).is_err() {
            break;
        }
        sent_bytes += size as u64;
        stream.set_nonblocking(true)?;
        let is_answered = stream.peek(&mut [0]).is_ok();
        stream.set_nonblocking(false)?;
        if is_answered {
            break;
        }
    }
    let mut response = Vec::new();
    let mut reader = (&mut stream).take(RESPONSE_BYTES_MAX);
    let mut buffer = [0; 4096];
    // The connection may stay open after the response, so a read timeout also ends the loop.
    while let Ok(count) = reader.read(&mut buffer) {
        if count == 0 {
            break;
        }
        response.extend_from_slice(&buffer[..count]);
        if is_complete(&response) {
            break;
        }
    }
    let text = String::from_utf8_lossy(&response).into_owned();
    let status =
        text.strip_prefix("HTTP/1.").and_then(|rest| rest.get(2..5)).and_then(|code| code.parse().ok());
    Ok(RawReply { status, text, body_bytes_sent: sent_bytes })
}

/// Returns whether a response with a content length has been fully received.
fn is_complete(response: &[u8]) -> bool {
    let text = String::from_utf8_lossy(response);
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.lines().filter_map(|line| line.split_once(':')).find_map(|(name, value)| {
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok()).flatten()
    });
    length.is_some_and(|length| body.len() >= length)
}

/// Sends datagrams of random bytes to a UDP port.
pub fn send_noise(address: SocketAddr, datagrams: u32) -> Result<()> {
    let socket = UdpSocket::bind((address.ip(), 0))?;
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    for count in 0..datagrams {
        let noise: Vec<u8> = (0..1 + count % 1400)
            .map(|_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                state.to_le_bytes()[7]
            })
            .collect();
        socket.send_to(&noise, address)?;
    }
    Ok(())
}
