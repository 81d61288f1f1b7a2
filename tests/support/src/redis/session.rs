use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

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

/// Formats the reply as redis-cli prints it into a pipe, with one line per element, except that nil
/// is `(nil)`.
impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("(nil)"),
            Self::Integer(number) => number.fmt(f),
            Self::Text(text) => f.write_str(text),
            Self::Array(replies) => {
                for (index, reply) in replies.iter().enumerate() {
                    if index > 0 {
                        f.write_str("\n")?;
                    }
                    reply.fmt(f)?;
                }
                Ok(())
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

/// A minimal RESP2 client, so that tests inspect the server without using the code under test.
#[derive(Debug)]
pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    /// The timeout of every read and write, since a test may have stopped the server.
    const IO_TIMEOUT: Duration = Duration::from_secs(10);

    pub(crate) fn open(port: u16, password: Option<&str>) -> io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Self::IO_TIMEOUT))?;
        stream.set_write_timeout(Some(Self::IO_TIMEOUT))?;
        let mut connection = Self(BufReader::new(stream));
        if let Some(password) = password {
            connection.command(&["AUTH", password])?.map_err(io::Error::other)?;
        }
        Ok(connection)
    }

    /// Runs a command, and returns the reply or the server's error text.
    pub(crate) fn command(&mut self, parts: &[&str]) -> io::Result<Result<Reply, String>> {
        let mut request = format!("*{}\r\n", parts.len());
        for part in parts {
            request.push_str(&format!("${}\r\n{part}\r\n", part.len()));
        }
        self.0.get_mut().write_all(request.as_bytes())?;
        self.read_reply()
    }

    fn read_reply(&mut self) -> io::Result<Result<Reply, String>> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let line = line.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, format!("not RESP2: {line:?}"));
        let (kind, rest) = line.split_at_checked(1).ok_or_else(invalid)?;
        let number = || rest.parse::<i64>().map_err(|_| invalid());
        Ok(Ok(match kind {
            "+" => Reply::Text(rest.to_owned()),
            "-" => return Ok(Err(rest.to_owned())),
            ":" => Reply::Integer(number()?),
            "$" | "*" if number()? < 0 => Reply::Nil,
            "$" => {
                let mut text = vec![0; number()? as usize + 2];
                self.0.read_exact(&mut text)?;
                text.truncate(text.len() - 2);
                Reply::Text(String::from_utf8_lossy(&text).into_owned())
            }
            "*" => {
                let mut replies = Vec::new();
                for _ in 0..number()? {
                    // An error inside an array, as in the reply to EXEC, is treated as text.
                    replies.push(self.read_reply()?.unwrap_or_else(Reply::Text));
                }
                Reply::Array(replies)
            }
            _ => return Err(invalid()),
        }))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // A child that another thread is starting shares the socket, and would keep it open. A test
        // that counts the server's clients would then count this one too.
        let _ = self.0.get_ref().shutdown(Shutdown::Both);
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
        let _inherited = connection.0.get_ref().try_clone().unwrap();
        assert!(is_listed());

        drop(connection);
        wait_until("the connection is closed", || !is_listed());
    }
}
