//! Applies a rule to each Redis command that a client sends.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::{fmt, iter};

/// What a proxy [with a rule](super::Proxy::with_rule) does with a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Forwards it.
    Pass,
    /// Replies with this error, such as `ERR unknown command`.
    Refuse(&'static str),
    /// Forwards this command instead.
    Instead(Vec<String>),
    /// Writes this text, which may be empty, and closes the connection.
    Close(&'static str),
}

type Decide = dyn Fn(&[String], bool) -> Verdict + Send + Sync;

pub(super) struct Rule(pub(super) Box<Decide>);

impl fmt::Debug for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Rule")
    }
}

impl Rule {
    /// Returns false if the rule closes a new connection, after writing the rule's text to it.
    pub(super) fn admits(&self, mut client: &TcpStream) -> bool {
        let Verdict::Close(text) = self.0(&[], false) else { return true };
        let _ = client.write_all(text.as_bytes());
        false
    }

    /// Yields the command to forward for each of the client's commands, until the client or the
    /// rule closes the connection.
    pub(super) fn commands(&self, mut client: &TcpStream) -> impl Iterator<Item = Vec<u8>> {
        let mut reader = BufReader::new(client);
        let mut subscribed = false;
        iter::from_fn(move || {
            let command = read_command(&mut reader).ok()?;
            match self.apply(&command, &mut subscribed) {
                Ok(forwarded) => Some(forwarded),
                Err(text) => {
                    let _ = client.write_all(text.as_bytes());
                    None
                }
            }
        })
    }

    /// Returns the command to forward, or the text with which the connection is closed.
    pub(super) fn apply(
        &self,
        command: &[String],
        subscribed: &mut bool,
    ) -> Result<Vec<u8>, &'static str> {
        match self.0(command, *subscribed) {
            Verdict::Pass => {
                *subscribed |= command.first().is_some_and(|name| name == "SUBSCRIBE");
                Ok(packed(command))
            }
            // The server produces the error, so that replies stay in the order of the commands.
            Verdict::Refuse(error) => {
                let script = ["EVAL", "return redis.error_reply(ARGV[1])", "0", error];
                Ok(packed(&script.map(str::to_owned)))
            }
            Verdict::Instead(other) => Ok(packed(&other)),
            Verdict::Close(text) => Err(text),
        }
    }
}

pub(super) fn read_command(reader: &mut impl BufRead) -> io::Result<Vec<String>> {
    let parts = read_number(reader, '*')?;
    let mut command = Vec::with_capacity(parts);
    for _ in 0..parts {
        let mut part = vec![0; read_number(reader, '$')? + 2];
        reader.read_exact(&mut part)?;
        part.truncate(part.len() - 2);
        command.push(String::from_utf8_lossy(&part).into_owned());
    }
    if let Some(name) = command.first_mut() {
        name.make_ascii_uppercase();
    }
    Ok(command)
}

fn read_number(reader: &mut impl BufRead, kind: char) -> io::Result<usize> {
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let number = line.trim_end().strip_prefix(kind).and_then(|number| number.parse().ok());
    number.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn packed(command: &[String]) -> Vec<u8> {
    let mut packed = format!("*{}\r\n", command.len());
    for part in command {
        packed.push_str(&format!("${}\r\n{part}\r\n", part.len()));
    }
    packed.into_bytes()
}
