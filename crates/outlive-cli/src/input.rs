//! The input to store: a file, standard input, or the output of a program.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::mem::take;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::thread;

use clap::Args;
use rustix::fs::{FileType, OFlags, fcntl_getfl, fstat, makedev};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::producer::Producer;
use crate::progress;
use crate::scratch::Scratch;

/// A user who names this file deliberately stores nothing.
const NULL_DEVICE: &str = "/dev/null";
/// Batches of lines that are read ahead. A batch is a line, and those behind it in the buffer.
const BATCHES_AHEAD: usize = 64;

/// Where a command gets from what it stores.
#[derive(Clone, Debug, Args)]
pub(crate) struct Payload {
    /// A file to store. If it is - or left out, standard input is stored
    file: Option<PathBuf>,
    /// A program that prints what to store. Nothing is stored unless it exits with 0
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "file")]
    command: Vec<OsString>,
}

impl Payload {
    /// Starts the program, or opens the file.
    pub(crate) fn open(&self) -> Result<Input, Failure> {
        if self.command.is_empty() {
            Input::open(self.file.as_deref())
        } else {
            Input::program(&self.command)
        }
    }

    /// Whether the command line explicitly asks for an empty input.
    pub(crate) fn names_nothing(&self) -> bool {
        self.file.as_deref() == Some(Path::new(NULL_DEVICE))
    }
}

/// A file, standard input, or a program's output.
pub(crate) struct Input {
    name: PathBuf,
    len: Option<u64>,
    /// Set for a regular file, which can be read again.
    file: Option<File>,
    is_pipe: bool,
    reader: Reader,
}

enum Reader {
    Plain(Box<dyn Read + Send>),
    Program(Producer),
}

impl Input {
    /// Opens a file, or standard input if the path is `-` or missing.
    pub(crate) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        match path {
            None => Self::stdin(),
            Some(path) if path.as_os_str() == "-" => Self::stdin(),
            Some(path) => Self::file(path).map_err(|error| Failure::file("read", path, &error)),
        }
    }

    fn stdin() -> Result<Self, Failure> {
        if stdin_was_closed() {
            return Err(Failure::usage(
                "standard input is closed: name a file, or feed what is to be stored",
            ));
        }
        Ok(Self {
            name: "standard input".into(),
            len: None,
            file: None,
            is_pipe: is_pipe(&io::stdin()),
            reader: Reader::Plain(Box::new(io::stdin())),
        })
    }

    fn file(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let about = file.metadata()?;
        if about.is_dir() {
            return Err(io::Error::from(io::ErrorKind::IsADirectory));
        }
        // Pipes and devices report a length of 0.
        let len = about.is_file().then_some(about.len());
        Ok(Self {
            name: path.to_owned(),
            len,
            file: len.map(|_| file.try_clone()).transpose()?,
            is_pipe: is_pipe(&file),
            reader: Reader::Plain(Box::new(file)),
        })
    }

    fn program(command: &[OsString]) -> Result<Self, Failure> {
        let producer = Producer::start(command)?;
        Ok(Self {
            name: format!("the output of {}", producer.name()).into(),
            len: None,
            file: None,
            is_pipe: false,
            reader: Reader::Program(producer),
        })
    }

    /// The input's name in messages.
    pub(crate) fn name(&self) -> String {
        self.name.display().to_string()
    }

    /// Whether it is a pipe or a socket, which ends in the same way whether its writer has finished
    /// or failed.
    pub(crate) fn is_pipe(&self) -> bool {
        self.is_pipe
    }

    /// Reads everything and checks that a program ends successfully. Fails as soon as there are
    /// more than `limit_bytes`; `limit` describes that limit in the message, such as
    /// `region orders has`.
    pub(crate) fn read_all(self, limit_bytes: u64, limit: &str) -> Result<Vec<u8>, Failure> {
        let mut bytes = Vec::new();
        self.consume(limit_bytes, limit, |input| {
            Ok(input.read_to_end(&mut bytes)? as u64)
        })?;
        Ok(bytes)
    }

    /// The same for an input that may be larger than memory.
    pub(crate) fn read_large(
        mut self,
        limit_bytes: u64,
        limit: &str,
        output: Output,
    ) -> Result<Scratch, Failure> {
        let mut scratch = self
            .file
            .take()
            .map_or_else(|| Scratch::new(output), Scratch::of_file);
        self.consume(limit_bytes, limit, |input| scratch.append(input))?;
        Ok(scratch)
    }

    /// `keep` reads to the end, and returns the number of bytes.
    fn consume(
        mut self,
        limit_bytes: u64,
        limit: &str,
        keep: impl FnOnce(&mut dyn Read) -> io::Result<u64>,
    ) -> Result<(), Failure> {
        let too_large = || {
            let message = format!(
                "{} holds more than the {limit_bytes} bytes that {limit}",
                self.name.display()
            );
            Failure::new(Exit::Full, message)
        };
        if self.len.is_some_and(|len| len > limit_bytes) {
            return Err(too_large());
        }
        let counted = progress::Counted::new("reading", self.len, &mut self.reader);
        let result = keep(&mut counted.take(limit_bytes.saturating_add(1)));
        if result.map_err(|error| self.read_failed(&error))? > limit_bytes {
            return Err(too_large());
        }
        match self.reader {
            Reader::Plain(_) => Ok(()),
            Reader::Program(producer) => producer.finish(),
        }
    }

    /// Reads line by line. A program's output is read completely first, because it counts only if
    /// the program ends successfully.
    pub(crate) fn lines(self, limit_bytes: u64, limit: &str) -> Result<Lines, Failure> {
        let name = self.name.clone();
        let reader = match self.reader {
            Reader::Plain(reader) => reader,
            Reader::Program(_) => Box::new(io::Cursor::new(self.read_all(limit_bytes, limit)?)),
        };
        Ok(Lines {
            name,
            reader: BufReader::new(reader),
            number: 0,
        })
    }

    fn read_failed(&self, error: &io::Error) -> Failure {
        match &self.reader {
            Reader::Plain(_) => Failure::file("read", &self.name, error),
            Reader::Program(producer) => producer.read_failed(error),
        }
    }
}

impl Read for Reader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(reader) => reader.read(into),
            Self::Program(producer) => producer.read(into),
        }
    }
}

/// Lines that a thread has read. They come in batches, since waking a thread takes longer than
/// appending a line.
pub(crate) struct LinesAhead {
    batches: Receiver<Vec<Line>>,
    batch: std::vec::IntoIter<Line>,
}

type Line = Result<Vec<u8>, Failure>;

impl LinesAhead {
    /// The next line. Unless it `waits`, only one that is there already.
    pub(crate) fn next(&mut self, waits: bool) -> Result<Line, TryRecvError> {
        loop {
            if let Some(line) = self.batch.next() {
                return Ok(line);
            }
            let batch = match waits {
                true => self.batches.recv()?,
                false => self.batches.try_recv()?,
            };
            self.batch = batch.into_iter();
        }
    }
}

/// Lines as bytes, without line ends.
pub(crate) struct Lines {
    name: PathBuf,
    reader: BufReader<Box<dyn Read + Send>>,
    number: u64,
}

impl Lines {
    /// Reads on a thread of its own, so that the caller can work until a line arrives. A failure is
    /// the last item.
    pub(crate) fn read_ahead(mut self, limit_bytes: u64) -> Result<LinesAhead, Failure> {
        let (sender, batches) = sync_channel(BATCHES_AHEAD);
        let read = move || {
            let mut batch = Vec::new();
            while let Some(line) = self.next(limit_bytes).transpose() {
                let is_last = line.is_err();
                batch.push(line);
                // The next line may be long in coming, unless it is there already.
                let is_due = is_last || !self.reader.buffer().contains(&b'\n');
                if is_due && (sender.send(take(&mut batch)).is_err() || is_last) {
                    break;
                }
            }
        };
        let batch = Vec::new().into_iter();
        let started = thread::Builder::new().name("lines".to_owned()).spawn(read);
        started
            .map(|_| LinesAhead { batches, batch })
            .map_err(|error| Failure::new(Exit::Failure, format!("cannot start threads: {error}")))
    }

    /// The next line, or `None` at the end. A line longer than `limit_bytes` is a failure.
    pub(crate) fn next(&mut self, limit_bytes: u64) -> Result<Option<Vec<u8>>, Failure> {
        let mut line = Vec::new();
        self.number += 1;
        // One extra byte for the line end, and one to detect a line that is too long.
        let mut limited = (&mut self.reader).take(limit_bytes.saturating_add(2));
        let read = limited
            .read_until(b'\n', &mut line)
            .map_err(|error| Failure::file("read", &self.name, &error))?;
        if read == 0 {
            return Ok(None);
        }
        if line.last() == Some(&b'\n') {
            line.pop();
        }
        if line.len() as u64 > limit_bytes {
            let message = format!(
                "line {} of {} is longer than the {limit_bytes} bytes that one set may have",
                self.number,
                self.name.display()
            );
            return Err(Failure::new(Exit::Full, message));
        }
        Ok(Some(line))
    }
}

fn is_pipe(input: &impl AsFd) -> bool {
    let kind = fstat(input).map(|there| FileType::from_raw_mode(there.st_mode));
    matches!(kind, Ok(FileType::Fifo | FileType::Socket))
}

/// Whether this process was started with a closed standard input. Rust's runtime then opens
/// `/dev/null` for reading and writing in its place, which no deliberate redirection does. An empty
/// set must not replace a region's content for that reason.
fn stdin_was_closed() -> bool {
    const NULL: (u32, u32) = (1, 3);
    let stdin = io::stdin();
    let is_null = fstat(&stdin).is_ok_and(|there| {
        FileType::from_raw_mode(there.st_mode) == FileType::CharacterDevice
            && there.st_rdev == makedev(NULL.0, NULL.1)
    });
    is_null && fcntl_getfl(&stdin).is_ok_and(|flags| flags & OFlags::RWMODE == OFlags::RDWR)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(text: &'static str) -> Input {
        Input {
            name: "test".into(),
            len: None,
            file: None,
            is_pipe: false,
            reader: Reader::Plain(Box::new(text.as_bytes())),
        }
    }

    #[test]
    fn everything_is_read_up_to_the_limit() {
        assert_eq!(input("12345").read_all(5, "a"), Ok(b"12345".to_vec()));
        assert_eq!(input("").read_all(5, "a"), Ok(Vec::new()));
        let failure = input("123456").read_all(5, "a").unwrap_err();
        assert_eq!(failure.exit, Exit::Full);
    }

    #[test]
    fn a_file_that_is_too_long_is_refused_before_it_is_read() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        io::Write::write_all(&mut file, b"123456").unwrap();
        let failure = Input::open(Some(file.path()))
            .unwrap()
            .read_all(5, "a")
            .unwrap_err();
        assert_eq!(failure.exit, Exit::Full);
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(
            Input::open(Some(folder.path())).err().map(|failure| failure.exit),
            Some(Exit::Failure)
        );
    }

    #[test]
    fn lines_lose_their_ends_and_nothing_else() {
        let mut lines = input("a\n\n b \r\nlast").lines(0, "a").unwrap();
        let mut found = Vec::new();
        while let Some(line) = lines.next(4).unwrap() {
            found.push(String::from_utf8(line).unwrap());
        }
        assert_eq!(found, ["a", "", " b \r", "last"]);
    }

    #[test]
    fn a_line_that_is_too_long_is_named() {
        let mut lines = input("abcd\nabcde\n").lines(0, "a").unwrap();
        assert_eq!(lines.next(4), Ok(Some(b"abcd".to_vec())));
        let failure = lines.next(4).unwrap_err();
        assert_eq!(failure.exit, Exit::Full);
        assert!(
            failure.message.starts_with("line 2 of test"),
            "{}",
            failure.message
        );
    }
}
