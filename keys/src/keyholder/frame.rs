//! Framing. A frame is a length (4 bytes, big-endian) followed by that many bytes of numbered
//! requests or replies, encoded with [`codec`]. Queued items are batched into one frame, so a busy
//! connection needs few system calls.

use super::Refusal;
use consigner_rules::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The most requests or replies in a frame.
pub const ITEMS_MAX: usize = 64;

/// The size limit of a frame. It fits [`ITEMS_MAX`] of the largest request, a `Hold` with 256 keys.
const BYTES_MAX: usize = 4 << 20;

/// The most bytes in one write; with TLS's overhead they stay below 16 KiB. Since Linux 6.17, a
/// vsock packet of about 32 KiB is spread over several buffers, and hypervisors are known to damage
/// those.
const WRITE_BYTES_MAX: usize = 16_000;

/// Reads a frame. Returns `None` if the connection ended at a frame boundary.
pub async fn read<T: DeserializeOwned>(
    reader: &mut (impl AsyncRead + Unpin),
) -> Result<Option<Vec<(u64, T)>>, Refusal> {
    let mut length = [0; 4];
    let Ok(received @ 1..) = reader.read(&mut length).await else {
        return Ok(None);
    };
    reader
        .read_exact(&mut length[received..])
        .await
        .map_err(|_| Refusal::TruncatedFrame)?;

    let length = usize::try_from(u32::from_be_bytes(length))
        .ok()
        .filter(|length| *length <= BYTES_MAX);
    let mut bytes = vec![0; length.ok_or(Refusal::MalformedFrame)?];
    reader
        .read_exact(&mut bytes)
        .await
        .map_err(|_| Refusal::TruncatedFrame)?;

    match codec::decode::<Vec<_>>(&bytes) {
        Ok(items) if items.len() <= ITEMS_MAX => Ok(Some(items)),
        Ok(_) | Err(_) => Err(Refusal::MalformedFrame),
    }
}

/// Writes a frame of at most [`ITEMS_MAX`] items.
pub async fn write<T: Serialize>(
    writer: &mut (impl AsyncWrite + Unpin),
    items: &[(u64, T)],
) -> io::Result<()> {
    let bytes = codec::encode(&items);
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    // Join the length and the payload, so that a small frame is sent as one TLS record.
    let frame = [&length.to_be_bytes(), bytes.as_slice()].concat();

    for piece in frame.chunks(WRITE_BYTES_MAX) {
        writer.write_all(piece).await?;
        // Flush each piece, or TLS would merge the pieces into a larger write while the socket is
        // full.
        writer.flush().await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    /// Buffers writes until they are flushed, as TLS may.
    #[derive(Default)]
    struct BufferingWriter {
        waiting: Vec<u8>,
        sent: Vec<Vec<u8>>,
    }

    impl AsyncWrite for BufferingWriter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.waiting).poll_write(context, bytes)
        }

        fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            let packet = std::mem::take(&mut self.waiting);
            self.sent.push(packet);
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.poll_flush(context)
        }
    }

    #[tokio::test]
    async fn a_large_frame_leaves_in_small_packets() {
        let items = vec![(1, "x".repeat(100_000))];
        let mut socket = BufferingWriter::default();
        write(&mut socket, &items).await.unwrap();

        assert!(socket.sent.iter().all(|packet| packet.len() < 16 * 1024));
        assert_eq!(
            read(&mut socket.sent.concat().as_slice()).await,
            Ok(Some(items))
        );
    }

    #[tokio::test]
    async fn a_frame_is_whole_or_refused() {
        let items = vec![(1, 7_u32), (2, 70_000)];
        let mut bytes = Vec::new();
        write(&mut bytes, &items).await.unwrap();

        assert_eq!(read(&mut bytes.as_slice()).await, Ok(Some(items)));
        assert_eq!(read::<u32>(&mut &bytes[..0]).await, Ok(None));

        for length in 1..bytes.len() {
            assert_eq!(
                read::<u32>(&mut &bytes[..length]).await,
                Err(Refusal::TruncatedFrame),
                "{length}"
            );
        }

        assert_eq!(
            read::<bool>(&mut bytes.as_slice()).await,
            Err(Refusal::MalformedFrame)
        );
        assert_eq!(
            read::<u32>(&mut [0xff; 4].as_slice()).await,
            Err(Refusal::MalformedFrame)
        );

        let mut crowded = Vec::new();
        write(&mut crowded, &[(1, 7_u32); ITEMS_MAX + 1])
            .await
            .unwrap();
        assert_eq!(
            read::<u32>(&mut crowded.as_slice()).await,
            Err(Refusal::MalformedFrame)
        );
    }
}
