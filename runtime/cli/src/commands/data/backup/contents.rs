//! Summaries of a shard's rows, for comparing a backup with a cluster.

use std::collections::BTreeSet;
use std::io::{self, Write};

use anyhow::{Context, ensure};
use sha2::{Digest as _, Sha256};
use shardloom_api::backup::SHARD;
use shardloom_backup::bucket::scratch;
use shardloom_backup::bucket::upload::ShardDownload;
use shardloom_backup::dir::ShardReader;
use shardloom_protocol::shard_file::{ShardFileHeader, StateRow};
use ureq::http::StatusCode;

use super::row_filter::{RowFilter, WorkloadSelection, is_selected};
use crate::client::{Client, ClientError, OutgoingRequest};
use crate::shard_work::{PART_IDLE_TIMEOUT, with_retry};

/// An order-independent summary of a shard's rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardSummary {
    /// The number of rows.
    pub(crate) rows: u64,
    /// The workloads that have rows.
    pub(crate) names: BTreeSet<String>,
    /// The XOR of all row digests. This is sound because no row occurs twice.
    checksum: [u8; 32],
}

impl ShardSummary {
    /// Adds a row. Fails if its key does not name a workload.
    pub(crate) fn add(&mut self, row: &StateRow) -> anyhow::Result<()> {
        let (name, _) = row.split_key()?;
        if !self.names.contains(name) {
            self.names.insert(name.to_owned());
        }
        let digest = Sha256::new()
            .chain_update((row.key.len() as u64).to_le_bytes())
            .chain_update(&row.key)
            .chain_update(&row.value)
            .finalize();
        self.checksum.iter_mut().zip(digest).for_each(|(sum, byte)| *sum ^= byte);
        self.rows += 1;
        Ok(())
    }

    /// Summarizes the current rows of a shard in the cluster.
    pub(crate) fn fetch(client: &Client, shard: u32) -> anyhow::Result<ShardSummary> {
        ShardSummary::fetch_filtered(client, shard, |_| true)
    }

    /// Like [`ShardSummary::fetch`], but only for the workloads that `is_included` selects.
    pub(crate) fn fetch_filtered(
        client: &Client,
        shard: u32,
        is_included: impl Fn(&str) -> bool,
    ) -> anyhow::Result<ShardSummary> {
        with_retry(&format!("shard {shard}"), || {
            let mut contents = ShardSummary::default();
            let on_row =
                |row: StateRow| if is_included(row.split_key()?.0) { contents.add(&row) } else { Ok(()) };
            read_rows(client, shard, &mut io::sink(), on_row)?;
            Ok(contents)
        })
    }
}

/// Folds the rows of a shard into a `T`. An interrupted read starts again with a new `T`.
pub(crate) fn fold_rows<T: Default>(
    client: &Client,
    shard: u32,
    add: impl Fn(&mut T, StateRow) -> anyhow::Result<()>,
) -> anyhow::Result<T> {
    with_retry(&format!("shard {shard}"), || {
        let mut total = T::default();
        read_rows(client, shard, &mut io::sink(), |row| add(&mut total, row))?;
        Ok(total)
    })
}

/// Downloads a shard's state to `output`, and summarizes it along the way.
pub(crate) fn read(
    client: &Client,
    shard: u32,
    selection: WorkloadSelection<'_>,
    output: &mut impl Write,
) -> anyhow::Result<(ShardFileHeader, ShardSummary)> {
    let mut contents = ShardSummary::default();
    let on_row =
        |row: StateRow| if is_selected(selection, row.split_key()?.0) { contents.add(&row) } else { Ok(()) };
    let header = read_rows(client, shard, &mut RowFilter::new(output, selection), on_row)?;
    Ok((header, contents))
}

/// Downloads a shard's state to a temporary file. Returns `None` if the shard still has the tag `known_etag`.
pub(crate) fn download_if_changed(
    client: &Client,
    shard: u32,
    selection: WorkloadSelection<'_>,
    known_etag: Option<&str>,
) -> anyhow::Result<Option<ShardDownload>> {
    let mut file = tempfile::tempfile().with_context(scratch::write_error)?;
    let result =
        read_changed_rows(client, shard, known_etag, &mut RowFilter::new(&mut file, selection), |_| Ok(()));
    match result {
        Err(error) if matches!(error.downcast_ref(), Some(ClientError::Write(_))) => {
            Err(error.context(scratch::write_error()))
        }
        result => Ok(result?.map(|(_, etag)| ShardDownload { file, etag })),
    }
}

fn read_rows(
    client: &Client,
    shard: u32,
    output: &mut impl Write,
    on_row: impl FnMut(StateRow) -> anyhow::Result<()>,
) -> anyhow::Result<ShardFileHeader> {
    Ok(read_changed_rows(client, shard, None, output, on_row)?.context("the node sent no data")?.0)
}

/// Returns the header and the entity tag of a shard that has changed.
fn read_changed_rows(
    client: &Client,
    shard: u32,
    known_etag: Option<&str>,
    output: &mut impl Write,
    on_row: impl FnMut(StateRow) -> anyhow::Result<()>,
) -> anyhow::Result<Option<(ShardFileHeader, Option<String>)>> {
    let mut writer =
        ParsingWriter { into: output, reader: ShardReader::default(), on_row, parse_error: None };
    let mut request = OutgoingRequest::for_endpoint(&SHARD, &shard.to_string(), &());
    if let Some(etag) = known_etag {
        request = request.header("if-none-match", etag);
    }
    let download_result = client.stream_with_head(request, PART_IDLE_TIMEOUT, &mut writer);
    writer.parse_error.map_or(Ok(()), Err)?;
    let (status, headers) = download_result?;
    if status == StatusCode::NOT_MODIFIED {
        return Ok(None);
    }
    // A truncated body is treated like a missing response.
    let lost_error =
        |error: anyhow::Error| ClientError::Lost { server: "the node".into(), reason: error.to_string() };
    let (header, _) = writer.reader.finish().map_err(lost_error)?;
    ensure!(header.shard.0 == shard, "requested shard {shard}, but the node sent {}", header.shard);
    let etag = headers.get("etag").and_then(|etag| etag.to_str().ok());
    Ok(Some((header, etag.map(str::to_owned))))
}

/// A writer that parses a shard's state as it passes through.
struct ParsingWriter<'a, W, T> {
    into: &'a mut W,
    reader: ShardReader,
    on_row: T,
    /// The error that stopped parsing.
    parse_error: Option<anyhow::Error>,
}

impl<W: Write, T: FnMut(StateRow) -> anyhow::Result<()>> Write for ParsingWriter<'_, W, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Err(error) = self.reader.feed(bytes, &mut self.on_row) {
            self.parse_error = Some(error);
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.into.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.into.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read};
    use std::net::TcpListener;
    use std::thread;
    use std::time::Duration;

    use bytes::Bytes;

    use super::*;

    #[test]
    fn download_has_only_idle_timeout() {
        const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
        const PIECES: usize = 6;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let client = Client::open(&[server], Some("token".into()), None).unwrap();
        thread::scope(|scope| {
            scope.spawn(move || {
                let (mut client, _) = listener.accept().unwrap();
                let request = BufReader::new(client.try_clone().unwrap()).lines();
                assert!(
                    request.map_while(Result::ok).any(|line| line.is_empty()),
                    "the request must be complete"
                );
                client.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n").unwrap();
                for _ in 0..PIECES {
                    thread::sleep(IDLE_TIMEOUT / 4);
                    client.write_all(b"x").unwrap();
                }
                // Send nothing more until the client disconnects.
                let _ = client.read(&mut [0]);
            });
            let mut received_bytes = Vec::new();
            let download_result = client.download("/", IDLE_TIMEOUT, &mut received_bytes);
            assert!(matches!(download_result, Err(ClientError::Lost { .. })), "{download_result:?}");
            assert_eq!(received_bytes.len(), PIECES);
        });
    }

    fn contents(rows: &[(&'static [u8], &'static [u8])]) -> ShardSummary {
        let mut contents = ShardSummary::default();
        for (key, value) in rows {
            let (key, value) = (Bytes::from_static(key), Bytes::from_static(value));
            contents.add(&StateRow { key, value }).unwrap();
        }
        contents
    }

    #[test]
    fn summary_depends_on_rows_not_order() {
        let rows: [(&[u8], &[u8]); 2] = [(b"\x01aX", b"1"), (b"\x01bX", b"2")];
        let both_rows = contents(&rows);
        assert_eq!(both_rows, contents(&[rows[1], rows[0]]));
        assert_eq!((both_rows.rows, both_rows.names.len()), (2, 2));
        for other in [&rows[..1], &[rows[0], (b"\x01bX", b"3")], &[rows[0], (b"\x01b", b"X2")]] {
            assert_ne!(both_rows, contents(other));
        }
    }
}
