//! Downloads an object's current database, and checks that it is complete.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::time::Duration;

use anyhow::bail;
use shardloom_api::objects::ObjectQuery;
use shardloom_api::sql::EXPORT;
use shardloom_objects::sql_pages::PAGE_BYTES;

use super::file_header;
use crate::client::{ClientError, OutgoingRequest};
use crate::commands::durable_objects;
use crate::global::Global;
use crate::progress;

/// The maximum time without data. A node gives up sooner on a shard that has no owner.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Downloads the whole database, rewinds the file, and returns its size.
pub(super) fn download(global: &Global, workload: &str, key: &str, file: &mut File) -> anyhow::Result<u64> {
    let request = OutgoingRequest::for_endpoint(&EXPORT, workload, &ObjectQuery { key: key.to_owned() });
    let (client, spinner) = (global.client()?, progress::spinner("exporting the database"));
    let result = client.stream(request, IDLE_TIMEOUT, file);
    spinner.finish_and_clear();
    let reason = match result {
        Ok(()) => match complete_size(file)? {
            Some(bytes) => return Ok(bytes),
            None => "the response is not a complete SQLite file".to_owned(),
        },
        Err(ClientError::Lost { reason, .. }) => reason,
        Err(error) => {
            let error = super::explain(error, "").into();
            return Err(durable_objects::explain_failure(global, workload, key, error));
        }
    };
    bail!("the export was interrupted, and nothing was written ({reason}); run the command again")
}

/// Returns the size of a file that has all the pages that its header counts, and rewinds it. A proxy may drop
/// the `content-length` that would reveal a truncated response.
fn complete_size(file: &mut File) -> io::Result<Option<u64>> {
    let (size, mut first_page) = (file.metadata()?.len(), [0; PAGE_BYTES]);
    if size < PAGE_BYTES as u64 {
        return Ok(None);
    }
    file.rewind()?;
    file.read_exact(&mut first_page)?;
    file.rewind()?;
    Ok(file_header::check(&first_page, size).ok().map(|_| size))
}
