//! The files in which flows are written down: one behind the other, each named by when it was begun. They are bounded in size and age.

use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, File, OpenOptions},
    io::{self, BufRead as _, BufReader, ErrorKind, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    str::FromStr,
};

use super::Line;

/// Of one file.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Of all of them, but for the one that is written.
const FILES_BYTES_MAX: u64 = 240 << 20;
/// A week.
const AGE_MS_MAX: u64 = 7 * 24 * 3_600 * 1_000;
/// So much is read at a time at most, and so many lines are told.
const READ_BYTES_MAX: u64 = 8 << 20;
const LINES_MAX: usize = 1_000;
const EXTENSION: &str = "jsonl";

/// Where somebody has stopped reading: a file, and how much of it they have read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Position {
    file: u64,
    offset: u64,
}

/// Some lines, and where the next ones are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) lines: Vec<Line>,
    pub(crate) position: Position,
    /// There were no more at the moment.
    pub(crate) is_last: bool,
}

/// Appends to the files.
#[derive(Debug)]
pub(super) struct Writer {
    folder: PathBuf,
    /// The last one, and how large it is.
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
    pub(super) fn new(folder: PathBuf) -> Self {
        Self { folder, file: None }
    }

    /// Appends whole lines.
    ///
    /// # Errors
    /// The disk does not take them. Some of them may be there all the same.
    pub(super) fn append(&mut self, lines: &str, unix_ms: u64) -> io::Result<()> {
        let bytes = u64::try_from(lines.len()).unwrap_or(u64::MAX);
        // After an error, the last line may be cut off. It stays the last one of its file.
        let last = self.file.take().filter(|(_, size)| size + bytes <= FILE_BYTES_MAX);
        let (mut file, size) = match last {
            Some(last) => last,
            None => self.begin(unix_ms)?,
        };
        file.write_all(lines.as_bytes())?;
        self.file = Some((file, size + bytes));
        Ok(())
    }

    /// Begins a file, and removes those that are too old or too much.
    fn begin(&self, unix_ms: u64) -> io::Result<(File, u64)> {
        fs::create_dir_all(&self.folder)?;
        let mut total = 0;
        for (file, path) in files(&self.folder)?.into_iter().rev() {
            total += fs::metadata(&path)?.len();
            if total > FILES_BYTES_MAX || file + AGE_MS_MAX < unix_ms {
                fs::remove_file(path)?;
            }
        }
        let path = self.folder.join(format!("{unix_ms}.{EXTENSION}"));
        let file = OpenOptions::new().append(true).create(true).open(path)?;
        let size = file.metadata()?.len();
        Ok((file, size))
    }
}

/// All files, by when they were begun.
fn files(folder: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => entries?,
    };
    let mut files = BTreeMap::new();
    for entry in entries {
        let path = entry?.path();
        let is_ours = path.extension().is_some_and(|extension| extension == EXTENSION);
        let begun = path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| stem.parse().ok());
        files.extend(begun.filter(|_| is_ours).map(|begun| (begun, path)));
    }
    Ok(files)
}

/// Lines from a position on, or from a time on if there is none. One that is still being written, or that nobody can read, is left out.
pub(super) fn read(
    folder: &Path,
    from: Option<Position>,
    since_unix_ms: u64,
    is_wanted: impl Fn(&Line) -> bool,
) -> io::Result<Page> {
    let files = files(folder)?;
    let first = || files.range(..=since_unix_ms).next_back().or_else(|| files.first_key_value());
    let begin = || Position { file: first().map_or(0, |(file, _)| *file), offset: 0 };
    let (mut position, mut lines, mut bytes) = (from.unwrap_or_else(begin), Vec::new(), 0);
    for (file, path) in files.range(position.file..) {
        if *file != position.file {
            position = Position { file: *file, offset: 0 };
        }
        let mut reader = match File::open(path) {
            // It was too old.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            file => BufReader::new(file?),
        };
        reader.seek(SeekFrom::Start(position.offset))?;
        let mut text = Vec::new();
        while reader.read_until(b'\n', &mut text)? > 0 && text.ends_with(b"\n") {
            let read = u64::try_from(text.len()).unwrap_or(u64::MAX);
            position.offset += read;
            bytes += read;
            let line = serde_json::from_slice::<Line>(&text).ok();
            lines.extend(line.filter(|line| line.unix_ms >= since_unix_ms && is_wanted(line)));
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

    fn text(lines: &[Line]) -> String {
        lines.iter().map(|line| serde_json::to_string(line).unwrap() + "\n").collect()
    }

    #[test]
    fn reader_goes_on_where_it_has_stopped() {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("flows");
        let nothing = read(&path, None, 0, |_| true).unwrap();
        assert!(nothing.is_last && nothing.lines.is_empty());
        let lines: Vec<Line> = (0..2_500).map(|unix_ms| line(Event::Began, unix_ms)).collect();
        let mut writer = Writer::new(path.clone());
        writer.append(&text(&lines[..2_000]), 1).unwrap();
        // Another process begins another file.
        Writer::new(path.clone()).append(&text(&lines[2_000..]), 2).unwrap();
        let (mut found, mut position) = (Vec::new(), None);
        loop {
            let page = read(&path, position, 0, |_| true).unwrap();
            found.extend(page.lines);
            position = Some(page.position.to_string().parse().unwrap());
            if page.is_last {
                break;
            }
        }
        assert_eq!(found, lines);
        let more = [line(Event::Ended, 3_000)];
        let half = text(&more);
        let (begin, end) = half.split_at(20);
        let mut last = OpenOptions::new().append(true).open(path.join("2.jsonl")).unwrap();
        last.write_all(begin.as_bytes()).unwrap();
        assert!(read(&path, position, 0, |_| true).unwrap().lines.is_empty());
        last.write_all(end.as_bytes()).unwrap();
        assert_eq!(read(&path, position, 0, |_| true).unwrap().lines, more);
        let since = read(&path, None, 2_499, |line| line.event == EventKind::Began).unwrap();
        assert_eq!(since.lines, lines[2_499..]);
    }

    #[test]
    fn old_files_go() {
        let folder = TempDir::new().unwrap();
        let path = folder.path().to_owned();
        let lines = text(&[line(Event::Began, 1)]);
        for unix_ms in [1, 2, AGE_MS_MAX + 2] {
            Writer::new(path.clone()).append(&lines, unix_ms).unwrap();
        }
        assert_eq!(files(&path).unwrap().into_keys().collect::<Vec<_>>(), [2, AGE_MS_MAX + 2]);
        for count in 0..20 {
            let large = File::create(path.join(format!("{}.jsonl", AGE_MS_MAX + 3 + count))).unwrap();
            large.set_len(FILE_BYTES_MAX).unwrap();
        }
        Writer::new(path.clone()).append(&lines, AGE_MS_MAX + 100).unwrap();
        assert_eq!(files(&path).unwrap().len(), 16);
    }
}
