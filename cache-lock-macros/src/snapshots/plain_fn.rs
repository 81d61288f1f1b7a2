#[cache_lock(prefix = "file", key = "{path}")]
fn append(path: &str, line: String) -> Result<(), Error> {
    File::options().append(true).open(path)?.write_all(line.as_bytes())?;
    Ok(())
}

#[cache_lock(prefix = "sale", key = "{item_id}", bind = lock, when = amount > 0, on_lost = "finish")]
fn sell(item_id: u64, amount: u32) -> Result<(), SaleError> {
    write(item_id, amount, lock.map(|lock| lock.token()))
}
