//! The protocol between two nodes, inside TLS (docs/format.md). The client names a group, and then asks
//! for its manifest and for files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, anyhow, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wolfpack_host::lock;

use crate::course::Offer;
use crate::first_format;
use crate::index::{FORMAT, SharedManifest};
use crate::kept::Kept;
use crate::manifest::{Content, Entry, Name, State};
use crate::nofollow;
use crate::walk::{BUFFER_BYTES, copy_content, stamp};

const MESSAGE_BYTES_MAX: u32 = 1 << 30;
/// In place of a file's length.
const NO_FILE: u64 = u64::MAX;

pub(crate) trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// Which version of a file is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Version {
    /// As much of the file as was offered.
    Offered,
    /// Whatever the file has now.
    Latest,
    /// This content, in place or in the history.
    Kept,
}

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    Offer { since: Option<State>, also: Vec<Name> },
    Undone,
    Files(Version, Vec<(Name, Content)>),
}

/// What a node gives others of one group.
#[derive(Debug)]
pub(crate) struct Served {
    pub(crate) group: String,
    pub(crate) manifest: SharedManifest,
    pub(crate) kept: Arc<Kept>,
    /// The stray changes that copies have taken back lately.
    pub(crate) undone: Mutex<BTreeMap<Name, Option<Entry>>>,
}

fn send(mut to: impl Write, message: &impl Serialize) -> Result<()> {
    let bytes = postcard::to_vec(message)?;
    to.write_all(&u32::try_from(bytes.len())?.to_be_bytes())?;
    to.write_all(&bytes)?;
    Ok(to.flush()?)
}

fn receive<T: DeserializeOwned>(mut from: impl Read) -> Result<T> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    ensure!(length <= MESSAGE_BYTES_MAX, "a message has {length} bytes");
    let mut bytes = Vec::new();
    from.take(length.into()).read_to_end(&mut bytes)?;
    Ok(postcard::from_bytes(&bytes)?)
}

fn reply(to: impl Write, answer: impl Serialize) -> Result<()> {
    send(to, &Ok::<_, String>(answer))
}

/// `find`: the group with this identity, or why there is none.
pub(crate) fn serve(
    mut stream: impl Stream,
    find: impl FnOnce(&str) -> Result<Arc<Served>, String>,
) -> Result<()> {
    let (format, group): (u16, String) = receive(&mut stream)?;
    let served = match format {
        first_format::FORMAT | FORMAT => find(&group),
        _ => Err("it has another release of Wolfpack".into()),
    };
    if format == first_format::FORMAT {
        let offered = served.map(|served| first_format::Manifest::from(&*served.manifest.read()));
        send(&mut stream, &offered)?;
        // A client that needs no file hangs up.
        let (Ok(offered), Ok(names)) = (offered, receive::<Vec<Name>>(&mut stream)) else {
            return Ok(());
        };
        let mut sender = Sender::new(stream);
        for name in names {
            let entry = offered.entries.get(&name).context("the file was not offered")?;
            sender.content(nofollow::open(&name).ok().as_ref(), entry.bytes())?;
        }
        return Ok(sender.stream.flush()?);
    }
    while let Ok(request) = receive(&mut stream) {
        match (&served, request) {
            (Err(why), _) => send(&mut stream, &Err::<(), _>(why))?,
            (Ok(served), Request::Offer { since, also }) => {
                let offer = Offer::of(&served.manifest.read(), since, also);
                reply(&mut stream, offer)?;
            }
            (Ok(served), Request::Undone) => {
                let undone = lock(&served.undone).clone();
                reply(&mut stream, undone)?;
            }
            (Ok(served), Request::Files(version, files)) => {
                reply(&mut stream, ())?;
                served.send_files(Sender::new(&mut stream), version, &files)?;
            }
        }
    }
    Ok(())
}

impl Served {
    fn send_files(
        &self,
        mut sender: Sender<impl Write>,
        version: Version,
        files: &[(Name, Content)],
    ) -> Result<()> {
        let mut kept = BTreeMap::new();
        if version == Version::Kept {
            kept = self.kept.find(&self.group, files)?;
        }
        for (name, content) in files {
            let is_in_place = self
                .manifest
                .read()
                .get(name)
                .is_some_and(|entry| version != Version::Kept || entry.content == *content);
            let place = kept.get(name).map(Path::new).or_else(|| is_in_place.then_some(&**name));
            sender.file(place, (version != Version::Latest).then_some(content.bytes()))?;
        }
        Ok(sender.stream.flush()?)
    }
}

struct Sender<W: Write> {
    stream: BufWriter<W>,
    buffer: Vec<u8>,
}

impl<W: Write> Sender<W> {
    fn new(stream: W) -> Self {
        Self {
            stream: BufWriter::with_capacity(BUFFER_BYTES, stream),
            buffer: vec![0; BUFFER_BYTES],
        }
    }

    /// Sends exactly so many bytes. Returns false if it had to make some up.
    fn content(&mut self, mut file: Option<&File>, mut bytes: u64) -> Result<bool> {
        while bytes > 0 {
            let part = &mut self.buffer[..usize::try_from(bytes)?.min(BUFFER_BYTES)];
            if file.is_none_or(|mut file| file.read_exact(part).is_err()) {
                file = None;
                part.fill(0);
            }
            self.stream.write_all(part)?;
            bytes -= part.len() as u64;
        }
        Ok(file.is_some())
    }

    /// Its length, its content, and whether it was left alone meanwhile. Without `bytes`, all of it.
    fn file(&mut self, place: Option<&Path>, bytes: Option<u64>) -> Result<()> {
        let opened = place.and_then(|place| nofollow::open(place).ok());
        let about = opened.as_ref().and_then(|file| file.metadata().ok());
        let Some((file, about)) = opened.zip(about.filter(|about| about.is_file())) else {
            return Ok(self.stream.write_all(&NO_FILE.to_be_bytes())?);
        };
        let length = bytes.unwrap_or(u64::MAX).min(about.len());
        self.stream.write_all(&length.to_be_bytes())?;
        // A file that is replaced by another one has lost only its name.
        let is_whole = self.content(Some(&file), length)?
            && bytes.is_none()
            && file.metadata().is_ok_and(|now| stamp(&now) == stamp(&about) || now.nlink() == 0);
        Ok(self.stream.write_all(&[is_whole.into()])?)
    }
}

/// The client's side.
pub(crate) struct Source {
    stream: BufReader<Box<dyn Stream>>,
    /// A node may have 0.4.0. One offer and one request for its files is all that a connection has then.
    is_first_format: bool,
    buffer: Vec<u8>,
}

impl Source {
    pub(crate) fn open(
        stream: Box<dyn Stream>,
        group: &str,
        is_first_format: bool,
    ) -> Result<Self> {
        let mut stream = BufReader::with_capacity(BUFFER_BYTES, stream);
        let format = if is_first_format { first_format::FORMAT } else { FORMAT };
        send(stream.get_mut(), &(format, group))?;
        Ok(Self { stream, is_first_format, buffer: vec![0; BUFFER_BYTES] })
    }

    fn answer<T: DeserializeOwned>(&mut self) -> Result<T> {
        receive::<Result<T, String>>(&mut self.stream)?.map_err(|why| anyhow!(why))
    }

    fn ask<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T> {
        send(self.stream.get_mut(), request)?;
        self.answer()
    }

    /// As [`Offer::of`].
    pub(crate) fn offer(&mut self, since: Option<State>, also: Vec<Name>) -> Result<Offer> {
        if self.is_first_format {
            return self.answer::<first_format::Manifest>().map(Into::into);
        }
        self.ask(&Request::Offer { since, also })
    }

    pub(crate) fn undone(&mut self) -> Result<BTreeMap<Name, Option<Entry>>> {
        if self.is_first_format { Ok(BTreeMap::new()) } else { self.ask(&Request::Undone) }
    }

    /// [`Self::next_file`] must follow for each file, unless this returns false.
    pub(crate) fn request(
        &mut self,
        version: Version,
        files: Vec<(Name, Content)>,
    ) -> Result<bool> {
        if !self.is_first_format {
            return self.ask(&Request::Files(version, files)).map(|()| true);
        }
        if version == Version::Latest {
            return Ok(false);
        }
        let names: Vec<Name> = files.into_iter().map(|(name, _)| name).collect();
        send(self.stream.get_mut(), &names).map(|()| true)
    }

    /// The length of the next file, of which `bytes` were asked for. None: the other node lacks it.
    pub(crate) fn next_file(&mut self, bytes: u64) -> Result<Option<u64>> {
        let mut length = bytes.to_be_bytes();
        if !self.is_first_format {
            self.stream.read_exact(&mut length)?;
        }
        Ok(Some(u64::from_be_bytes(length)).filter(|length| *length != NO_FILE))
    }

    /// Describes the content, and says whether that is a whole version even if another was asked for.
    pub(crate) fn copy_file(&mut self, length: u64, to: impl Write) -> Result<(Content, bool)> {
        let content = copy_content((&mut self.stream).take(length), to, &mut self.buffer)?;
        ensure!(content.bytes() == length, io::Error::from(ErrorKind::UnexpectedEof));
        let mut is_whole = [0];
        if !self.is_first_format {
            self.stream.read_exact(&mut is_whole)?;
        }
        Ok((content, is_whole == [1]))
    }
}
