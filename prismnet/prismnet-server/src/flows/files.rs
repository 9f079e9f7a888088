//! The flow log's rotating files, each named after its creation time. They are bounded in size and age.

use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, File, OpenOptions},
    io::{self, BufRead as _, BufReader, ErrorKind, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    str::FromStr,
};

use super::Line;

const FILE_BYTES_MAX: u64 = 16 << 20;
/// The maximum total size of all files except the current one.
const TOTAL_BYTES_MAX: u64 = 240 << 20;
/// A week.
const AGE_MS_MAX: u64 = 7 * 24 * 3_600 * 1_000;
/// The limits on bytes scanned and on lines returned by one read.
const READ_BYTES_MAX: u64 = 8 << 20;
const LINES_MAX: usize = 1_000;
const EXTENSION: &str = "jsonl";

/// A read cursor: a file's creation time and a byte offset in it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Position {
    file: u64,
    offset: u64,
}

/// A batch of lines and the position from which to continue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) lines: Vec<Line>,
    pub(crate) position: Position,
    /// Whether the read reached the current end of the log.
    pub(crate) is_last: bool,
}

/// Appends to the files.
#[derive(Debug)]
pub(super) struct Writer {
    dir: PathBuf,
    /// The current file and its size.
    file: Option<(File, u64)>,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.file, self.offset)
    }
}

impl FromStr for Position {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (file, offset) = text.split_once('-').ok_or(())?;
        let number = |text: &str| text.parse::<u64>().map_err(drop);
        Ok(Self { file: number(file)?, offset: number(offset)? })
    }
}

impl Writer {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, file: None }
    }

    /// Appends complete lines. After an error, some of them may have been written.
    pub(super) fn append(&mut self, lines: &str, unix_ms: u64) -> io::Result<()> {
        let bytes = u64::try_from(lines.len()).unwrap_or(u64::MAX);
        // A failed write may leave a partial line, so the file is dropped and the next write starts a new
        // one.
        let current = self.file.take().filter(|(_, size)| size + bytes <= FILE_BYTES_MAX);
        let (mut file, size) = match current {
            Some(current) => current,
            None => self.rotate(unix_ms)?,
        };
        file.write_all(lines.as_bytes())?;
        self.file = Some((file, size + bytes));
        Ok(())
    }

    /// Deletes files beyond the age or size limit, and starts a new one.
    fn rotate(&self, unix_ms: u64) -> io::Result<(File, u64)> {
        fs::create_dir_all(&self.dir)?;
        let mut total_bytes = 0;
        for (created_unix_ms, path) in list_files(&self.dir)?.into_iter().rev() {
            total_bytes += fs::metadata(&path)?.len();
            if total_bytes > TOTAL_BYTES_MAX || created_unix_ms + AGE_MS_MAX < unix_ms {
                fs::remove_file(path)?;
            }
        }
        let path = self.dir.join(format!("{unix_ms}.{EXTENSION}"));
        let file = OpenOptions::new().append(true).create(true).open(path)?;
        let size = file.metadata()?.len();
        Ok((file, size))
    }
}

/// Lists the log files by creation time.
fn list_files(dir: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => entries?,
    };
    let mut files = BTreeMap::new();
    for entry in entries {
        let path = entry?.path();
        let is_log = path.extension().is_some_and(|extension| extension == EXTENSION);
        let created_unix_ms =
            path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| stem.parse().ok());
        files.extend(created_unix_ms.filter(|_| is_log).map(|created_unix_ms| (created_unix_ms, path)));
    }
    Ok(files)
}

/// Reads one page of lines, starting at `from` or else at `since_unix_ms`. Omits incomplete and malformed
/// lines.
pub(super) fn read(
    dir: &Path,
    from: Option<Position>,
    since_unix_ms: u64,
    filter: impl Fn(&Line) -> bool,
) -> io::Result<Page> {
    let files = list_files(dir)?;
    let first_file = || files.range(..=since_unix_ms).next_back().or_else(|| files.first_key_value());
    let start = || Position { file: first_file().map_or(0, |(file, _)| *file), offset: 0 };
    let mut position = from.unwrap_or_else(start);
    let mut lines = Vec::new();
    let mut bytes = 0;
    for (file, path) in files.range(position.file..) {
        if *file != position.file {
            position = Position { file: *file, offset: 0 };
        }
        let mut reader = match File::open(path) {
            // The file was just deleted by rotation.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            file => BufReader::new(file?),
        };
        reader.seek(SeekFrom::Start(position.offset))?;
        let mut text = Vec::new();
        while reader.read_until(b'\n', &mut text)? > 0 && text.ends_with(b"\n") {
            let line_bytes = u64::try_from(text.len()).unwrap_or(u64::MAX);
            position.offset += line_bytes;
            bytes += line_bytes;
            let line = serde_json::from_slice::<Line>(&text).ok();
            lines.extend(line.filter(|line| line.unix_ms >= since_unix_ms && filter(line)));
            text.clear();
            if lines.len() >= LINES_MAX || bytes >= READ_BYTES_MAX {
                return Ok(Page { lines, position, is_last: false });
            }
        }
    }
    Ok(Page { lines, position, is_last: true })
}

#[cfg(test)]
mod tests {
    use prismnet_ebpf::Event;
    use tempfile::TempDir;

    use super::*;
    use crate::flows::{EventKind, line::tests::line};

    fn to_jsonl(lines: &[Line]) -> String {
        lines.iter().map(|line| serde_json::to_string(line).unwrap() + "\n").collect()
    }

    #[test]
    fn read_resumes_from_position() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("flows");
        let empty = read(&path, None, 0, |_| true).unwrap();
        assert!(empty.is_last && empty.lines.is_empty());
        let lines: Vec<Line> = (0..2_500).map(|unix_ms| line(Event::Began, unix_ms)).collect();
        let mut writer = Writer::new(path.clone());
        writer.append(&to_jsonl(&lines[..2_000]), 1).unwrap();
        // A new process starts a new file.
        Writer::new(path.clone()).append(&to_jsonl(&lines[2_000..]), 2).unwrap();
        let mut collected = Vec::new();
        let mut position = None;
        loop {
            let page = read(&path, position, 0, |_| true).unwrap();
            collected.extend(page.lines);
            position = Some(page.position.to_string().parse().unwrap());
            if page.is_last {
                break;
            }
        }
        assert_eq!(collected, lines);
        let appended = [line(Event::Ended, 3_000)];
        let encoded = to_jsonl(&appended);
        let (head, tail) = encoded.split_at(20);
        let mut last = OpenOptions::new().append(true).open(path.join("2.jsonl")).unwrap();
        last.write_all(head.as_bytes()).unwrap();
        assert!(read(&path, position, 0, |_| true).unwrap().lines.is_empty());
        last.write_all(tail.as_bytes()).unwrap();
        assert_eq!(read(&path, position, 0, |_| true).unwrap().lines, appended);
        let since = read(&path, None, 2_499, |line| line.event == EventKind::Began).unwrap();
        assert_eq!(since.lines, lines[2_499..]);
    }

    #[test]
    fn rotation_enforces_age_and_size_limits() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().to_owned();
        let lines = to_jsonl(&[line(Event::Began, 1)]);
        for unix_ms in [1, 2, AGE_MS_MAX + 2] {
            Writer::new(path.clone()).append(&lines, unix_ms).unwrap();
        }
        assert_eq!(list_files(&path).unwrap().into_keys().collect::<Vec<_>>(), [2, AGE_MS_MAX + 2]);
        for count in 0..20 {
            let large = File::create(path.join(format!("{}.jsonl", AGE_MS_MAX + 3 + count))).unwrap();
            large.set_len(FILE_BYTES_MAX).unwrap();
        }
        Writer::new(path.clone()).append(&lines, AGE_MS_MAX + 100).unwrap();
        assert_eq!(list_files(&path).unwrap().len(), 16);
    }
}
