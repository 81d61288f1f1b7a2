//! The command `seckill`. The purchases are in the folder `sale`.

use std::process::ExitCode;

use seckill::harness::command::run_command;

#[tokio::main]
async fn main() -> ExitCode {
    run_command().await
}
