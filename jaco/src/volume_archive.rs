//! Opens a volume archive, and rejects other kinds of files before they can stop a service or replace its data.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use flate2::bufread::MultiGzDecoder;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The number of bytes that are inspected: enough for the first entry of a cluster backup.
const PREFIX_BYTES: u64 = 16 * 1024;

/// Opens a tar archive, optionally gzipped. `-` is standard input.
pub fn open(path: &Path) -> io::Result<Box<dyn Read + Send>> {
    let input: Box<dyn Read + Send> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut input = BufReader::new(input);
    let mut archive: Box<dyn Read + Send> =
        if input.fill_buf()?.starts_with(&GZIP_MAGIC) { Box::new(MultiGzDecoder::new(input)) } else { Box::new(input) };
    let mut prefix = Vec::new();
    archive.by_ref().take(PREFIX_BYTES).read_to_end(&mut prefix)?;
    match rejection_reason(&prefix) {
        Some(rejection_reason) => Err(io::Error::other(format!("{rejection_reason}; nothing was changed"))),
        None => Ok(Box::new(io::Cursor::new(prefix).chain(archive))),
    }
}

/// Returns why a file that starts with these bytes is not a volume archive, if it is not.
fn rejection_reason(prefix: &[u8]) -> Option<&'static str> {
    let header = prefix.split_at_checked(size_of::<tar::Header>());
    let header = header.map(|(header, rest)| (tar::Header::from_byte_slice(header), rest));
    let Some((header, rest)) = header.filter(|(header, _)| header.cksum().is_ok()) else {
        return Some("not a tar archive");
    };
    // A volume may contain its own `meta.json`, so check the content too.
    let content = header.size().ok().and_then(|size| rest.get(..usize::try_from(size).ok()?));
    let meta = content.and_then(|content| serde_json::from_slice::<serde_json::Value>(content).ok());
    let is_cluster_backup = *header.path_bytes() == *b"meta.json"
        && meta.is_some_and(|meta| ["cluster_id", "snapshot_sha256"].iter().all(|key| meta.get(key).is_some()));
    is_cluster_backup.then_some(
        "this is a cluster backup, which is restored with `jaco restore`. To restore a volume from a backup set, \
         use the file named <volume>@<node>.tar.gz",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(name: &str, content: &str) -> Vec<u8> {
        let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, name, content.as_bytes()).unwrap();
        builder.into_inner().unwrap()
    }

    #[test]
    fn cluster_backups_and_non_archives_are_rejected() {
        let meta = r#"{"schema_version":1,"cluster_id":"c","snapshot_sha256":"ab"}"#;
        assert!(rejection_reason(&archive("meta.json", meta)).unwrap().contains("`jaco restore`"));
        for text in ["", "create table orders;", &"x".repeat(2000)] {
            assert_eq!(rejection_reason(text.as_bytes()), Some("not a tar archive"));
        }
        assert_eq!(rejection_reason(&archive("meta.json", r#"{"cluster_id":"of the application"}"#)), None);
        assert_eq!(rejection_reason(&archive("saved/meta.json", meta)), None);
    }

    #[test]
    fn archive_is_passed_through_intact() {
        let (file, whole) = (tempfile::NamedTempFile::new().unwrap(), archive("large", &"x".repeat(50_000)));
        std::fs::write(&file, &whole).unwrap();
        let mut read = Vec::new();
        open(file.path()).unwrap().read_to_end(&mut read).unwrap();
        assert!(read == whole);
    }
}
