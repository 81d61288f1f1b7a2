//! Commands by which a test inspects or changes a server.

use std::fmt;
use std::io::{self, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use redis::{Cmd, Parser, Value};

/// A Redis server's reply to a command, other than an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// No value.
    Nil,
    /// A number.
    Integer(i64),
    /// A status or a string.
    Text(String),
    /// Several replies.
    Array(Vec<Reply>),
}

impl From<Value> for Reply {
    fn from(value: Value) -> Self {
        match value {
            Value::Nil => Self::Nil,
            Value::Int(number) => Self::Integer(number),
            Value::Okay => Self::Text("OK".to_owned()),
            Value::SimpleString(text) => Self::Text(text),
            Value::BulkString(bytes) => Self::Text(String::from_utf8_lossy(&bytes).into_owned()),
            Value::Array(values) => Self::Array(values.into_iter().map(Self::from).collect()),
            Value::ServerError(error) => {
                Self::Text(format!("{} {}", error.code(), error.details().unwrap_or_default()))
            }
            other => unreachable!("RESP2 has no {other:?}"),
        }
    }
}

/// Formats the reply as redis-cli prints it into a pipe, with one line per element, except that nil
/// is `(nil)`.
impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("(nil)"),
            Self::Integer(number) => number.fmt(f),
            Self::Text(text) => f.write_str(text),
            Self::Array(replies) => {
                f.write_str(&Vec::from_iter(replies.iter().map(Self::to_string)).join("\n"))
            }
        }
    }
}

/// A persistent connection, for commands to a server that accepts no new connections. It reconnects
/// after an error.
#[derive(Debug)]
pub struct Session {
    port: u16,
    password: Option<String>,
    connection: Option<Connection>,
}

impl Session {
    pub(crate) fn new(port: u16, password: Option<String>) -> Self {
        Self { port, password, connection: None }
    }

    /// Runs a command, and returns the reply or the server's error text.
    ///
    /// # Errors
    ///
    /// When the server does not reply. The next command opens a new connection.
    pub fn command(&mut self, parts: &[&str]) -> io::Result<Result<Reply, String>> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(self.port, self.password.as_deref())?,
        };
        let reply = connection.command(parts)?;
        self.connection = Some(connection);
        Ok(reply)
    }
}

/// Unlike a connection of redis-rs, it shuts its socket down when it is dropped.
#[derive(Debug)]
struct Connection(TcpStream);

impl Connection {
    /// The timeout of every read and write, since a test may have stopped the server.
    const IO_TIMEOUT: Duration = Duration::from_secs(10);

    fn open(port: u16, password: Option<&str>) -> io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Self::IO_TIMEOUT))?;
        stream.set_write_timeout(Some(Self::IO_TIMEOUT))?;
        let mut connection = Self(stream);
        if let Some(password) = password {
            connection.command(&["AUTH", password])?.map_err(io::Error::other)?;
        }
        Ok(connection)
    }

    /// Runs a command, and returns the reply or the server's error text.
    fn command(&mut self, parts: &[&str]) -> io::Result<Result<Reply, String>> {
        self.0.write_all(&Cmd::new().arg(parts).get_packed_command())?;

        Ok(match Parser::new().parse_value(Uninterrupted(&self.0)).map_err(io::Error::other)? {
            error @ Value::ServerError(_) => Err(Reply::from(error).to_string()),
            value => Ok(value.into()),
        })
    }
}

/// A signal, such as that of an ended child, fails a read with a timeout, and the parser does not retry.
struct Uninterrupted<'a>(&'a TcpStream);

impl io::Read for Uninterrupted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // A child that another thread is starting shares the socket, and would keep it open. A test
        // that counts the server's clients would then count this one too.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

#[cfg(test)]
mod tests {
    use super::Connection;
    use crate::RedisServer;
    use crate::wait::wait_until;

    #[test]
    fn drop_closes_a_socket_that_is_shared() {
        let server = RedisServer::start();
        let is_listed = || server.cli(&["CLIENT", "LIST"]).contains(" name=shared ");

        let mut connection = Connection::open(server.port(), None).unwrap();
        connection.command(&["CLIENT", "SETNAME", "shared"]).unwrap().unwrap();
        let _inherited = connection.0.try_clone().unwrap();
        assert!(is_listed());

        drop(connection);
        wait_until("the connection is closed", || !is_listed());
    }
}
