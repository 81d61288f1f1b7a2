//! The registers that sections read, modify and write: a fenced and an unfenced one for each key.

use std::collections::HashMap;

use crate::{
    history::{LostUpdate, RegisterCounts},
    key::Key,
};

#[derive(Debug, Default)]
pub(crate) struct Registers(HashMap<Key, Register>);

#[derive(Debug, Default)]
struct Register {
    fence: i64,
    fenced: Cell,
    unfenced: Cell,
}

#[derive(Debug, Default)]
struct Cell {
    value: u64,
    /// The section that wrote last, and whether it did so after its validity.
    writer: Option<(usize, bool)>,
}

/// What a section writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Update {
    /// The index of the section.
    pub(crate) section: usize,
    pub(crate) token: Option<i64>,
    /// The value that the section has read.
    pub(crate) fenced: Option<u64>,
    pub(crate) unfenced: u64,
    /// The section's lease has expired.
    pub(crate) late: bool,
    pub(crate) at: u64,
}

impl Registers {
    /// Raises the fence to the token, if any, and reads both registers. The fenced value is `None`
    /// if the fence is higher.
    pub(crate) fn read(&mut self, key: Key, token: Option<i64>) -> (Option<u64>, u64) {
        let register = self.0.entry(key).or_default();

        let mut fenced = None;
        if let Some(token) = token
            && token >= register.fence
        {
            register.fence = token;
            fenced = Some(register.fenced.value);
        }

        (fenced, register.unfenced.value)
    }

    /// Writes to both registers, and reports the updates that this overwrites.
    pub(crate) fn write(
        &mut self,
        key: Key,
        update: &Update,
        counts: &mut RegisterCounts,
    ) -> Vec<LostUpdate> {
        let Update { section, token, fenced, unfenced, late, at } = *update;
        let register = self.0.entry(key).or_default();

        let mut lost = Vec::new();
        let mut overwrite = |fenced, overwritten: Option<(usize, bool)>| {
            if let Some((overwritten, _)) = overwritten {
                lost.push(LostUpdate { fenced, writer: section, overwritten, at });
            }
        };

        if let (Some(token), Some(read)) = (token, fenced) {
            if token < register.fence {
                counts.fenced_refusals += 1;
            } else {
                counts.fenced_writes += 1;
                if register.fenced.value != read {
                    overwrite(true, register.fenced.writer);
                }
                register.fenced = Cell { value: read + 1, writer: Some((section, late)) };
            }
        }

        counts.unfenced_writes += 1;
        counts.late_writes += u64::from(late);
        if register.unfenced.value != unfenced {
            // One of the two writers had lost its lock, and only a fence would have rejected its
            // write.
            if late || register.unfenced.writer.is_some_and(|(_, late)| late) {
                counts.excused += 1;
            } else {
                overwrite(false, register.unfenced.writer);
            }
        }

        // The new value differs from every value that an earlier section has read.
        let value = register.unfenced.value.max(unfenced) + 1;
        register.unfenced = Cell { value, writer: Some((section, late)) };
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Group;

    const KEY: Key = Key { group: Group::Hot, number: 0 };

    fn update(section: usize, token: i64, read: (Option<u64>, u64), late: bool) -> Update {
        Update { section, token: Some(token), fenced: read.0, unfenced: read.1, late, at: 0 }
    }

    #[test]
    fn lower_token_is_refused_and_its_unfenced_write_is_lost_or_excused() {
        let mut registers = Registers::default();
        let mut counts = RegisterCounts::default();

        let old = registers.read(KEY, Some(1));
        let new = registers.read(KEY, Some(2));
        assert!(registers.write(KEY, &update(1, 2, new, false), &mut counts).is_empty());

        let lost = registers.write(KEY, &update(0, 1, old, false), &mut counts);
        assert_eq!(lost.len(), 1);
        assert!(!lost[0].fenced && lost[0].writer == 0 && lost[0].overwritten == 1);

        assert!(registers.write(KEY, &update(0, 1, old, true), &mut counts).is_empty());
        assert_eq!((counts.fenced_writes, counts.fenced_refusals, counts.excused), (1, 2, 1));
    }

    #[test]
    fn same_token_twice_loses_a_fenced_update() {
        let mut registers = Registers::default();
        let mut counts = RegisterCounts::default();

        let reads = [registers.read(KEY, Some(1)), registers.read(KEY, Some(1))];
        assert!(registers.write(KEY, &update(0, 1, reads[0], true), &mut counts).is_empty());

        let lost = registers.write(KEY, &update(1, 1, reads[1], true), &mut counts);
        assert!(lost.iter().any(|lost| lost.fenced && lost.overwritten == 0));
    }
}
