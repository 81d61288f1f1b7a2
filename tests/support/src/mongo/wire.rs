//! As much of MongoDB's wire protocol as it takes to recognise a write and its retry.

use std::io::{self, Read};

/// The first field of a command follows the header (16 bytes), the flags (4), the kind of the
/// section (1), the length of its document (4) and the field's type (1).
const COMMAND_AT: usize = 26;

#[derive(Clone, Debug)]
pub(super) struct Message(Vec<u8>);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Write,
    /// Another request of an operation, which a late write may precede or follow.
    Step,
    /// A heartbeat, or another request that is sent in the background.
    Other,
}

impl Message {
    pub(super) fn read(stream: &mut impl Read) -> io::Result<Self> {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;

        let mut bytes = length.to_vec();
        bytes.resize(u32::from_le_bytes(length) as usize, 0);
        stream.read_exact(&mut bytes[4..])?;

        Ok(Self(bytes))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn command(&self) -> &str {
        let name = self.0[COMMAND_AT..].split(|byte| *byte == 0).next();
        str::from_utf8(name.unwrap_or_default()).unwrap_or_default()
    }

    pub(super) fn kind(&self) -> Kind {
        match self.command() {
            "insert" | "update" | "delete" | "findAndModify" | "commitTransaction" => Kind::Write,
            "aggregate" if self.after(b"$merge\0", 0).is_some() => Kind::Write,
            "aggregate" | "find" | "abortTransaction" => Kind::Step,
            _ => Kind::Other,
        }
    }

    /// A retry has the session and the transaction number of its first attempt.
    pub(super) fn is_retry_of(&self, first: &Self) -> bool {
        self.command() == first.command()
            && self.transaction().is_some_and(|own| Some(own) == first.transaction())
    }

    fn transaction(&self) -> Option<(&[u8], &[u8])> {
        let session = self.after(b"\x03lsid\0", 30)?;
        let number = self.after(b"\x12txnNumber\0", 8)?;

        Some((session, number))
    }

    /// Renames the field with which a server announces its sessions.
    pub(super) fn hide_sessions(&mut self) {
        if let Some(field) = self.position(b"logicalSessionTimeoutMinutes") {
            self.0[field] = b'x';
        }
    }

    pub(super) fn position(&self, marker: &[u8]) -> Option<usize> {
        self.0.windows(marker.len()).position(|window| window == marker)
    }

    /// The `length` bytes after the first occurrence of `marker`.
    fn after(&self, marker: &[u8], length: usize) -> Option<&[u8]> {
        self.0[self.position(marker)? + marker.len()..].get(..length)
    }
}
