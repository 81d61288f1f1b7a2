//! Runs each script against each state of its record. `states.txt` has the expected outcomes.

use std::collections::BTreeSet;

use redis::{Connection, Value, cmd};
use test_support::RedisServer;

use crate::redis::wire::script;

const TABLE: &str = include_str!("states.txt");

/// Each state, and the command that creates it. A record lasts for 30 minutes.
const LOCK_STATES: [(&str, &str); 5] = [
    ("ours", "SET record OURS"),
    ("marked", "SET record OURS+"),
    ("foreign", "SET record THEIRS"),
    ("missing", "DEL record"),
    ("wrong-type", "HSET record wrong type"),
];
const GROUP_STATES: [(&str, &str); 4] = [
    ("open", "HSET record room 5 bytes 0"),
    ("done", "HSET record room -1 bytes 0 done 1 OURS [7]"),
    ("missing", "DEL record"),
    ("wrong-type", "SET record wrong"),
];

/// The table's names for the owner tokens and for an hour.
const NAMES: [(&str, &str); 6] = [
    ("OURS", "cl2:ann.1.0:1"),
    ("THEIRS", "cl2:bob.1.0:1"),
    ("NEXT", "cl2:ann.1.0:2"),
    ("READER", "cl2:ann.1.0:3s0"),
    ("KEPT", "cl0:ann.1.0:4k"),
    ("HOUR", "3600000"),
];

/// Returns the record as text, and its remaining minutes, rounded up.
const DUMP: &str = "local kind, text = redis.call('TYPE', 'record').ok \
    if kind == 'none' then return 'missing' end \
    if kind == 'string' then text = redis.call('GET', 'record'):gsub('=%d+', '') else \
    local fields = redis.call('HGETALL', 'record') local all = {} \
    for i = 1, #fields, 2 do all[#all + 1] = fields[i] .. '=' .. fields[i + 1] end \
    table.sort(all) text = table.concat(all, ' ') end \
    return text .. ' for ' .. math.ceil(redis.call('PTTL', 'record') / 60000)";

fn words(text: &str) -> Vec<String> {
    let text = NAMES.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value));
    text.split_whitespace().map(str::to_owned).collect()
}

/// Writes a reply as the table does, without what depends on the time or the server's version.
fn show(reply: &Value) -> String {
    let text = match reply {
        Value::Nil => "nil".to_owned(),
        Value::Int(1_000_000_000_000..) => "TOKEN".to_owned(),
        Value::Int(1_000_000..) => "TTL".to_owned(),
        Value::Int(number) => number.to_string(),
        Value::BulkString(text) => {
            let text = String::from_utf8_lossy(text);
            text.parse().map_or(text.to_string(), |number| show(&Value::Int(number)))
        }
        // Whether the tokens of a batch are consecutive, and so sent as one, depends on the clock.
        Value::Array(values) if values.len() > 1 && values.iter().all(|v| show(v) == "TOKEN") => {
            "TOKEN".to_owned()
        }
        Value::Array(values) => format!("[{}]", Vec::from_iter(values.iter().map(show)).join(" ")),
        other => {
            let error = format!("{other:?}");
            let code = ["WRONGTYPE", "OOM"].into_iter().find(|code| error.contains(code));
            code.map_or(error, str::to_owned)
        }
    };

    NAMES.iter().fold(text, |text, (name, value)| text.replace(value, name))
}

struct Server(Connection);

impl Server {
    fn run(&mut self, command: &str) {
        let words = words(command);
        cmd(&words[0]).arg(&words[1..]).exec(&mut self.0).expect(command);
    }

    /// Returns the reply and the record. One pipeline leaves a short expiry no time to pass.
    fn outcome(&mut self, source: &str, keys: &str, arguments: &str) -> String {
        let mut pipeline = redis::pipe();
        pipeline.cmd("EVAL").arg(DUMP).arg(0);
        pipeline.cmd("EVAL").arg(source).arg(words(keys).len()).arg(words(keys));
        pipeline.arg(words(arguments)).cmd("EVAL").arg(DUMP).arg(0);

        self.0.send_packed_command(&pipeline.get_packed_pipeline()).expect("it is connected");
        let [before, reply, after] =
            [(); 3].map(|()| show(&self.0.recv_response().expect("a reply")));

        format!("{reply} | {}", if after == before { "same" } else { &after })
    }

    fn prepare(&mut self, command: &str, is_full: bool) {
        self.run("CONFIG SET maxmemory 0");
        self.run("FLUSHALL");
        self.run(command);
        self.run("PEXPIRE record 1800000");
        self.run("SET pointer THEIRS PX 60000");

        if is_full {
            self.run("CONFIG SET maxmemory 1");
        }
    }
}

#[test]
fn each_script_has_its_outcome_in_each_state() {
    let redis = RedisServer::builder().config("maxmemory-policy", "noeviction").start();
    let client = redis::Client::open(redis.url()).expect("a valid URL");
    let mut server = Server(client.get_connection().expect("it runs"));
    let mut untested = BTreeSet::from_iter(script::ALL.iter().map(|(name, _)| *name));
    let mut mismatches = Vec::new();

    for block in TABLE.split("\n\n").filter(|block| !block.starts_with('#')) {
        let (call, rows) = block.split_once('\n').expect("a block has rows");
        let [name, keys, arguments] = Vec::from_iter(call.split('|').map(str::trim))[..] else {
            panic!("{call}");
        };
        // Some scripts need the feature `serde`.
        let Some((_, script)) = script::ALL.iter().find(|(known, _)| *known == name) else {
            continue;
        };
        untested.remove(name);

        let states = if name.starts_with("GROUP") { &GROUP_STATES[..] } else { &LOCK_STATES };
        for ((state, command), is_full) in
            states.iter().flat_map(|state| [(state, false), (state, true)])
        {
            server.prepare(command, is_full);
            let found = server.outcome(&script.source, keys, arguments);

            let full = format!("full-{state}");
            let expected = expected(rows, &full).filter(|_| is_full).or(expected(rows, state));
            if Some(&*found) != expected {
                mismatches
                    .push(format!("{call}: {state}, full: {is_full}: {found}, not {expected:?}"));
            }
        }
    }

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    assert!(untested.is_empty(), "add {untested:?} to states.txt");
}

fn expected<'a>(rows: &'a str, state: &str) -> Option<&'a str> {
    let mut rows = rows.lines().filter_map(|row| row.split_once(": "));
    let (_, outcome) = rows.find(|(states, _)| states.split(' ').any(|named| named == state))?;
    Some(outcome)
}
