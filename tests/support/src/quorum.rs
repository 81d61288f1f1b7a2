/// The URL of a quorum of these ports on 127.0.0.1.
///
/// # Panics
///
/// When there is no port.
#[must_use]
pub fn quorum_url(ports: impl IntoIterator<Item = u16>, restart_wait: &str) -> String {
    let mut ports = ports.into_iter();
    let first = ports.next().expect("a quorum has servers");
    let others: String = ports.map(|port| format!("&node=127.0.0.1:{port}")).collect();
    format!("redis-quorum://127.0.0.1:{first}?restart_wait={restart_wait}{others}")
}
