//! Directories and files, both as programs see them and as a power loss would leave them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};

use fuser::Errno;
use rand::RngExt;
use rand::rngs::StdRng;

use super::Loss;
use super::content::Content;

/// The inode number of the root directory.
pub const ROOT: u64 = 1;

/// A directory entry: the inode number of the directory, and a name in it.
pub type DirEntry = (u64, OsString);

/// Directory entries to set to an inode, or to remove.
type EntryChanges = Vec<(DirEntry, Option<u64>)>;

/// An atomic journal entry.
#[derive(Debug)]
enum Change {
    /// Directory entries were added or removed.
    Names(EntryChanges),
    /// The file with this inode number was truncated to this size.
    Truncate(u64, u64),
}

/// A file, or a directory if it has no content.
#[derive(Debug, Default)]
struct Inode {
    content: Option<Content>,
    /// The journal position after the last change to this inode's names, or to the entries of this directory.
    named: u64,
    /// The journal position at the file's last change of size or block allocation.
    resized: u64,
}

/// All files and directories of a disk.
#[derive(Debug)]
pub struct Volume {
    /// By inode number. Unlinked inodes are kept until the next power loss, because they may still be open.
    inodes: BTreeMap<u64, Inode>,
    names: BTreeMap<DirEntry, u64>,
    durable_names: BTreeMap<DirEntry, u64>,
    /// The uncommitted changes. `journal_begin` counts the committed ones before them.
    journal: Vec<Change>,
    journal_begin: u64,
    next_number: u64,
    /// Limits the total size of all files, counting holes.
    capacity: u64,
}

impl Volume {
    /// Creates an empty volume.
    pub fn new(capacity: u64) -> Self {
        Self {
            inodes: BTreeMap::from([(ROOT, Inode::default())]),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            journal: Vec::new(),
            journal_begin: 0,
            next_number: ROOT + 1,
            capacity,
        }
    }

    /// Looks up the inode number of an entry.
    pub fn find(&self, entry: &DirEntry) -> Result<u64, Errno> {
        self.names.get(entry).copied().ok_or(Errno::ENOENT)
    }

    /// Lists a directory, ordered by inode number.
    pub fn list(&self, directory: u64) -> Vec<(u64, &OsStr)> {
        let names = self.names.range((directory, OsString::new())..);
        let names = names.take_while(|((of, _), _)| *of == directory);
        let mut found: Vec<_> = names.map(|((_, name), number)| (*number, name.as_os_str())).collect();
        found.sort_unstable();
        found
    }

    /// The path of an entry.
    pub fn path(&self, (directory, name): &DirEntry) -> String {
        let name = name.to_string_lossy();
        if *directory == ROOT { name.into_owned() } else { format!("{}/{name}", self.path_of(*directory)) }
    }

    /// The path of an inode, or an empty string if it is unlinked.
    pub fn path_of(&self, number: u64) -> String {
        let entry = self.names.iter().find(|(_, named)| **named == number);
        entry.map_or(String::new(), |(entry, _)| self.path(entry))
    }

    /// The size of a file, or `None` for a directory.
    pub fn size(&self, number: u64) -> Result<Option<u64>, Errno> {
        let inode = self.inodes.get(&number).ok_or(Errno::ESTALE)?;
        Ok(inode.content.as_ref().map(Content::size))
    }

    /// The number of hard links.
    pub fn links(&self, number: u64) -> usize {
        self.names.values().filter(|named| **named == number).count()
    }

    /// Creates an empty file or directory.
    pub fn create(&mut self, entry: DirEntry, is_directory: bool) -> Result<u64, Errno> {
        let number = self.next_number;
        self.next_number += 1;
        let content = (!is_directory).then(Content::default);
        self.inodes.insert(number, Inode { content, ..Inode::default() });
        self.link(number, entry)?;
        self.note_resized(number);
        Ok(number)
    }

    /// Adds a hard link.
    pub fn link(&mut self, number: u64, entry: DirEntry) -> Result<(), Errno> {
        if self.names.contains_key(&entry) {
            return Err(Errno::EEXIST);
        }
        self.change_names(vec![(entry, Some(number))]);
        Ok(())
    }

    /// Removes an entry. A directory must be empty.
    pub fn remove(&mut self, entry: DirEntry) -> Result<(), Errno> {
        self.check_empty(self.find(&entry)?)?;
        self.change_names(vec![(entry, None)]);
        Ok(())
    }

    /// Renames an entry, replacing any existing target.
    pub fn rename(&mut self, from: DirEntry, to: DirEntry) -> Result<(), Errno> {
        let number = self.find(&from)?;
        if let Ok(replaced) = self.find(&to) {
            self.check_empty(replaced)?;
        }
        self.change_names(vec![(from, None), (to, Some(number))]);
        Ok(())
    }

    /// Reads from a file.
    pub fn read(&self, number: u64, offset: u64, count: usize) -> Result<Vec<u8>, Errno> {
        let content = self.inodes.get(&number).and_then(|inode| inode.content.as_ref());
        Ok(content.ok_or(Errno::EISDIR)?.read(offset, count))
    }

    /// Writes to a file.
    pub fn write(&mut self, number: u64, offset: u64, bytes: &[u8]) -> Result<(), Errno> {
        self.check_space(number, offset + bytes.len() as u64)?;
        if self.content(number)?.write(offset, bytes) {
            self.note_resized(number);
        }
        Ok(())
    }

    /// Extends a file to at least `size` bytes.
    pub fn grow(&mut self, number: u64, size: u64) -> Result<(), Errno> {
        self.check_space(number, size)?;
        self.content(number)?.grow(size);
        self.note_resized(number);
        Ok(())
    }

    /// Truncates or extends a file to `size` bytes.
    pub fn resize(&mut self, number: u64, size: u64) -> Result<(), Errno> {
        if size >= self.content(number)?.size() {
            return self.grow(number, size);
        }
        self.content(number)?.truncate(size);
        self.journal.push(Change::Truncate(number, size));
        self.note_resized(number);
        Ok(())
    }

    /// Makes a file's data durable, and commits as much of the journal as that needs. Unless `data_only`,
    /// also commits the changes to its names.
    pub fn sync(&mut self, number: u64, data_only: bool) {
        self.sync_journal(number, data_only);
        if let Ok(content) = self.content(number) {
            content.sync();
        }
    }

    /// Simulates a failed sync.
    pub fn fail_sync(&mut self, number: u64) {
        if let Ok(content) = self.content(number) {
            content.fail_sync();
        }
    }

    /// The files with unsynced pages.
    pub fn dirty(&self) -> Vec<u64> {
        let is_dirty = |inode: &Inode| inode.content.as_ref().is_some_and(Content::is_dirty);
        self.inodes.iter().filter(|(_, inode)| is_dirty(inode)).map(|(number, _)| *number).collect()
    }

    /// Applies a power loss. Returns the surviving files whose content changed.
    pub fn lose_power(&mut self, loss: Loss, rng: &mut StdRng) -> Vec<u64> {
        let kept = match loss {
            Loss::All => 0,
            Loss::Part => rng.random_range(0..=self.journal.len()),
            Loss::Nothing => self.journal.len(),
        };
        self.commit_journal(kept);
        let lost_truncations = self.journal.drain(..).filter_map(|change| match change {
            Change::Truncate(number, _) => Some(number),
            Change::Names(_) => None,
        });
        let lost_truncations: BTreeSet<u64> = lost_truncations.collect();
        self.names = self.durable_names.clone();
        let named: BTreeSet<u64> = self.names.values().copied().chain([ROOT]).collect();
        self.inodes.retain(|number, _| named.contains(number));
        let mut changed = Vec::new();
        for (number, inode) in &mut self.inodes {
            (inode.named, inode.resized) = (0, 0);
            // If a truncation is lost, so are the writes after it, which went to newly allocated blocks.
            let loss = if lost_truncations.contains(number) { Loss::All } else { loss };
            if let Some(content) = &mut inode.content
                && content.lose_power(loss, rng)
            {
                changed.push(*number);
            }
        }
        changed
    }

    /// The total size of all files.
    pub fn used(&self) -> u64 {
        let numbers: BTreeSet<u64> = self.names.values().copied().collect();
        numbers.into_iter().filter_map(|number| self.size(number).ok()?).sum()
    }

    /// The limit of the total size.
    pub fn capacity(&self) -> u64 {
        self.capacity
    }

    /// Sets the limit of the total size.
    pub fn set_capacity(&mut self, bytes: u64) {
        self.capacity = bytes;
    }

    fn content(&mut self, number: u64) -> Result<&mut Content, Errno> {
        self.inodes.get_mut(&number).and_then(|inode| inode.content.as_mut()).ok_or(Errno::EISDIR)
    }

    fn check_empty(&self, number: u64) -> Result<(), Errno> {
        if self.list(number).is_empty() { Ok(()) } else { Err(Errno::ENOTEMPTY) }
    }

    fn check_space(&self, number: u64, size: u64) -> Result<(), Errno> {
        let more = size.saturating_sub(self.size(number)?.unwrap_or(0));
        if more == 0 || self.used() + more <= self.capacity { Ok(()) } else { Err(Errno::ENOSPC) }
    }

    fn change_names(&mut self, changes: EntryChanges) {
        apply(&changes, &mut self.names);
        let affected = changes.iter().flat_map(|((directory, _), number)| [Some(*directory), *number]);
        let affected: Vec<u64> = affected.flatten().collect();
        self.journal.push(Change::Names(changes));
        let end = self.journal_end();
        for number in affected {
            if let Some(inode) = self.inodes.get_mut(&number) {
                inode.named = end;
            }
        }
    }

    fn note_resized(&mut self, number: u64) {
        let end = self.journal_end();
        if let Some(inode) = self.inodes.get_mut(&number) {
            inode.resized = end;
        }
    }

    fn journal_end(&self) -> u64 {
        self.journal_begin + self.journal.len() as u64
    }

    fn sync_journal(&mut self, number: u64, data_only: bool) {
        let Some(inode) = self.inodes.get(&number) else { return };
        let names_too = !data_only || inode.content.is_none();
        let end = if names_too { inode.named.max(inode.resized) } else { inode.resized };
        self.commit_journal(end.saturating_sub(self.journal_begin) as usize);
    }

    /// Commits the first `count` changes of the journal.
    fn commit_journal(&mut self, count: usize) {
        let changes: Vec<Change> = self.journal.drain(..count).collect();
        self.journal_begin += count as u64;
        for change in changes {
            match change {
                Change::Names(changes) => apply(&changes, &mut self.durable_names),
                Change::Truncate(number, size) => {
                    if let Ok(content) = self.content(number) {
                        content.truncate_on_disk(size);
                    }
                }
            }
        }
    }
}

fn apply(changes: &EntryChanges, names: &mut BTreeMap<DirEntry, u64>) {
    for (entry, number) in changes {
        match number {
            Some(number) => drop(names.insert(entry.clone(), *number)),
            None => drop(names.remove(entry)),
        }
    }
}
