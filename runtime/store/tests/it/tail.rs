//! Tests that torn tails are truncated, damage is rejected with its file and offset, and reads return only
//! what was written.

use std::path::Path;

use shardloom_store::{Wal, WalError};

use crate::fixtures::{
    DiskImage, WalContent, append, batches, content, open, segment_files, set, small_options,
};

/// Writes a few batches and closes the log cleanly. Returns the content after each submission, and the final
/// image.
async fn write_short_log(dir: &Path) -> (Vec<WalContent>, DiskImage) {
    let (wal, _) = open(dir);
    let mut states = vec![content(&wal).unwrap()];
    let submissions = [
        vec![append(0, 1, "control entry"), set(3, "vote")],
        vec![append(17, 1, "shard entry"), append(0, 2, "another")],
        vec![set(3, "another vote"), append(17, 2, "the last entry of all")],
    ];
    for records in submissions {
        wal.submit(records).await.unwrap().durable().await.unwrap();
        states.push(content(&wal).unwrap());
    }
    wal.close().unwrap();
    (states, DiskImage::capture(dir))
}

/// Opens an image and returns its content.
fn read_back(dir: &Path, image: &DiskImage) -> Result<WalContent, WalError> {
    image.restore(dir);
    let (wal, _) = Wal::open(dir, small_options())?;
    content(&wal)
}

#[tokio::test]
async fn torn_tail_truncated_at_every_byte() {
    let dir = tempfile::tempdir().unwrap();
    let (states, image) = write_short_log(&dir.path().join("wal")).await;
    let copy = dir.path().join("copy");
    let mut intact = image.clone();
    let (start, end) = *batches(intact.last_segment()).last().unwrap();
    let [.., before, after] = &states[..] else { unreachable!() };
    for cut in start..=end {
        // Disks may reorder writes, so either side of the cut may have been written before the crash.
        for (name, range) in [("head", cut..end + 64), ("tail", start..cut)] {
            let mut torn = image.clone();
            let segment = torn.last_segment();
            segment[end..end + 64].fill(0);
            segment[range].fill(0);
            let complete = segment[start..end] == intact.last_segment()[start..end];
            let actual = read_back(&copy, &torn).unwrap();
            assert_eq!(&actual, if complete { after } else { before }, "{name} {cut}");
            // The truncation persists, and the log accepts new writes.
            let (wal, recovery) = open(&copy);
            assert_eq!(recovery.torn_bytes, 0);
            wal.submit(vec![set(4, "on")]).await.unwrap().durable().await.unwrap();
            drop(wal);
            let mut expected = actual;
            expected.registers.insert(4, "on".into());
            assert_eq!(content(&open(&copy).0).unwrap(), expected);
        }
    }
}

#[tokio::test]
async fn corruption_reports_file_and_offset() {
    let dir = tempfile::tempdir().unwrap();
    let (states, mut image) = write_short_log(&dir.path().join("wal")).await;
    let copy = dir.path().join("copy");
    let frames = batches(image.last_segment());
    let end = frames.last().unwrap().1;
    // The header, the batches, the mark, some of the zeros.
    for at in (0..64).chain(4096..end + 40).chain((end + 40..64 << 10).step_by(4099)) {
        let mut corrupt_image = image.clone();
        corrupt_image.last_segment()[at] ^= 1 << (at % 8);
        let before = corrupt_image.clone();
        match read_back(&copy, &corrupt_image) {
            Ok(actual) => {
                assert!(at >= end, "damage to byte {at} was not detected");
                assert_eq!(actual, states[3], "byte {at}");
            }
            Err(WalError::Damaged { file, offset, .. }) => {
                assert!(at < end, "byte {at} holds nothing");
                assert_eq!(file, segment_files(&copy)[0]);
                let frame = frames.iter().find(|(start, end)| (*start..*end).contains(&at));
                assert!(frame.map_or(offset < 64, |(start, _)| offset == *start as u64), "{at}: {offset}");
                assert_eq!(DiskImage::capture(&copy), before, "a rejected log must be unchanged");
            }
            Err(other) => panic!("byte {at}: {other}"),
        }
    }
}

#[tokio::test]
async fn corrupt_unmarked_batch_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let (states, mut image) = write_short_log(&dir.path().join("wal")).await;
    let (start, end) = *batches(image.last_segment()).last().unwrap();
    image.last_segment()[end..].fill(0);
    for offset in start..end {
        let mut corrupt_image = image.clone();
        corrupt_image.last_segment()[offset] ^= 1 << (offset % 8);
        assert_eq!(read_back(&dir.path().join("copy"), &corrupt_image).unwrap(), states[2], "byte {offset}");
    }
}

/// A function that corrupts a segment.
type Corruption<'a> = &'a dyn Fn(&mut Vec<u8>);

/// Writes a log of several full segments.
async fn write_long_log(dir: &Path) -> (WalContent, DiskImage) {
    let (wal, _) = open(dir);
    for index in 1..=40 {
        wal.submit(vec![append(0, index, vec![index as u8; 4000])]).await.unwrap();
    }
    wal.close().unwrap();
    (content(&wal).unwrap(), DiskImage::capture(dir))
}

#[tokio::test]
async fn damaged_older_segment_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (full_content, image) = write_long_log(&dir.path().join("wal")).await;
    let copy = dir.path().join("copy");
    assert_eq!(read_back(&copy, &image).unwrap(), full_content);
    let names: Vec<_> = image.0.keys().filter(|name| name.ends_with(".wal")).cloned().collect();
    assert!(names.len() >= 3, "{names:?}");
    for name in &names[..names.len() - 1] {
        let (start, end) = *batches(&image.0[name]).last().unwrap();
        let wrong_bit = |segment: &mut Vec<u8>| segment[start + 40] ^= 1;
        let lost_page = |segment: &mut Vec<u8>| segment[start..end].fill(0);
        let lost_page_and_mark = |segment: &mut Vec<u8>| segment[start..].fill(0);
        let short_file = |segment: &mut Vec<u8>| segment.truncate(start);
        let corruptions: [Corruption<'_>; 4] = [&wrong_bit, &lost_page, &lost_page_and_mark, &short_file];
        for corrupt in corruptions {
            let mut damaged_image = image.clone();
            corrupt(damaged_image.0.get_mut(name).unwrap());
            assert!(matches!(read_back(&copy, &damaged_image), Err(WalError::Damaged { .. })), "{name}");
        }
        let mut damaged_image = image.clone();
        damaged_image.0.remove(name);
        let Err(WalError::Damaged { file, detail, .. }) = read_back(&copy, &damaged_image) else {
            panic!("{name}")
        };
        assert!(file.ends_with(name) && detail.contains("missing"), "{} {detail}", file.display());
    }
}

#[tokio::test]
async fn foreign_segment_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (_, mut first_image) = write_long_log(&dir.path().join("one")).await;
    let (_, second_image) = write_long_log(&dir.path().join("two")).await;
    let name = "00000002.wal".to_owned();
    first_image.0.insert(name.clone(), second_image.0[&name].clone());
    let rejection = read_back(&dir.path().join("copy"), &first_image).unwrap_err();
    assert!(rejection.to_string().contains("belongs to disk"), "{rejection}");
}

#[tokio::test]
async fn newer_format_version_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (_, mut image) = write_short_log(&dir.path().join("wal")).await;
    let segment = image.last_segment();
    segment[8] = 2;
    let crc = crc32fast::hash(&segment[0..12]);
    segment[12..16].copy_from_slice(&crc.to_le_bytes());
    let rejection = read_back(&dir.path().join("copy"), &image).unwrap_err();
    assert!(matches!(rejection, WalError::NewerVersion { found: 2, known: 1, .. }));
    assert!(rejection.to_string().contains("upgrade Shardloom"), "{rejection}");
    assert!(rejection.is_fatal());
}

#[tokio::test]
async fn frame_in_payload_is_not_replayed() {
    let dir = tempfile::tempdir().unwrap();
    let (_, mut image) = write_short_log(&dir.path().join("wal")).await;
    let (start, end) = batches(image.last_segment())[1];
    let frame = image.last_segment()[start..end].to_vec();
    let (wal, _) = open(&dir.path().join("wal"));
    wal.submit(vec![append(5, 1, frame.clone())]).await.unwrap().durable().await.unwrap();
    wal.submit(vec![append(5, 2, frame)]).await.unwrap().durable().await.unwrap();
    let full_content = content(&wal).unwrap();
    drop(wal);
    assert_eq!(content(&open(&dir.path().join("wal")).0).unwrap(), full_content);
}

#[tokio::test]
async fn read_detects_damage_while_open() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    for index in 1..=10 {
        wal.submit(vec![append(0, index, vec![index as u8; 1000])]).await.unwrap();
    }
    wal.submit(vec![]).await.unwrap().durable().await.unwrap();
    let mut image = DiskImage::capture(dir.path());
    let segment = image.last_segment();
    let offset = segment.windows(1000).position(|bytes| bytes == [1; 1000]).unwrap();
    segment[offset + 500] ^= 1;
    // Overwrite in place, because the log holds the file open.
    std::fs::write(&segment_files(dir.path())[0], &*segment).unwrap();
    let rejection = wal.read(shardloom_store::LogId(0), 1..2, 100).unwrap_err();
    assert!(matches!(rejection, WalError::Damaged { .. }), "{rejection}");
}
