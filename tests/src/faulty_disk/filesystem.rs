//! Implements the FUSE operations on a [`Volume`].

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fuser::{
    BsdFileFlags, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty,
    ReplyEntry, ReplyStatfs, ReplyWrite, Request, TimeOrNow, WriteFlags,
};
use parking_lot::Mutex;

use super::content::PAGE;
use super::volume::{DirEntry, Volume};
use super::{Operation, State};

/// All changes go through the kernel, so it may cache entries and attributes indefinitely.
const CACHE_TTL: Duration = Duration::from_secs(1 << 30);

/// Serves a disk's state as a FUSE file system.
#[derive(Debug)]
pub struct FuseAdapter(pub Arc<Mutex<State>>);

fn entry(directory: INodeNo, name: &OsStr) -> DirEntry {
    (directory.0, name.to_owned())
}

fn attributes(volume: &Volume, number: u64) -> Result<FileAttr, Errno> {
    let size = volume.size(number)?;
    let (kind, perm) =
        if size.is_some() { (FileType::RegularFile, 0o644) } else { (FileType::Directory, 0o755) };
    let size = size.unwrap_or(0);
    let time = SystemTime::UNIX_EPOCH;
    Ok(FileAttr {
        ino: INodeNo(number),
        size,
        blocks: size.div_ceil(512),
        atime: time,
        mtime: time,
        ctime: time,
        crtime: time,
        kind,
        perm,
        nlink: u32::try_from(volume.links(number)).unwrap_or(u32::MAX),
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: PAGE as u32,
        flags: 0,
    })
}

fn reply_empty(reply: ReplyEmpty, outcome: Result<(), Errno>) {
    match outcome {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}

fn reply_entry(reply: ReplyEntry, found: Result<FileAttr, Errno>) {
    match found {
        Ok(attributes) => reply.entry(&CACHE_TTL, &attributes, Generation(0)),
        Err(error) => reply.error(error),
    }
}

impl FuseAdapter {
    fn create_at(&self, entry: DirEntry, is_directory: bool) -> Result<FileAttr, Errno> {
        let mut state = self.0.lock();
        let path = state.volume.path(&entry);
        state.attempt(Operation::Create, &path)?;
        let number = state.volume.create(entry, is_directory)?;
        attributes(&state.volume, number)
    }

    fn sync(&self, number: u64, data_only: bool) -> Result<(), Errno> {
        let sync_time = self.0.lock().sync_time;
        // Sleep without the lock, so that reads and writes continue.
        std::thread::sleep(sync_time);
        let mut state = self.0.lock();
        if !state.has_power {
            return Err(Errno::EIO);
        }
        let path = state.volume.path_of(number);
        let attempt = state.attempt(Operation::Sync, &path);
        match attempt {
            Ok(()) => state.volume.sync(number, data_only),
            Err(_) => state.volume.fail_sync(number),
        }
        attempt
    }
}

impl Filesystem for FuseAdapter {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let volume = &self.0.lock().volume;
        reply_entry(reply, volume.find(&entry(parent, name)).and_then(|number| attributes(volume, number)));
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match attributes(&self.0.lock().volume, ino.0) {
            Ok(attributes) => reply.attr(&CACHE_TTL, &attributes),
            Err(error) => reply.error(error),
        }
    }

    /// Only the size is stored.
    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        _mode: Option<u32>,
        _uid: Option<u32>,
        _gid: Option<u32>,
        size: Option<u64>,
        _atime: Option<TimeOrNow>,
        _mtime: Option<TimeOrNow>,
        _ctime: Option<SystemTime>,
        _fh: Option<FileHandle>,
        _crtime: Option<SystemTime>,
        _chgtime: Option<SystemTime>,
        _bkuptime: Option<SystemTime>,
        _flags: Option<BsdFileFlags>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let volume = &mut self.0.lock().volume;
        let resized = size.map_or(Ok(()), |size| volume.resize(ino.0, size));
        match resized.and_then(|()| attributes(volume, ino.0)) {
            Ok(attributes) => reply.attr(&CACHE_TTL, &attributes),
            Err(error) => reply.error(error),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _mode: u32,
        _umask: u32,
        _: Owner,
        reply: ReplyEntry,
    ) {
        reply_entry(reply, self.create_at(entry(parent, name), true));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _mode: u32,
        _umask: u32,
        _flags: i32,
        _kill_suid_gid: bool,
        _: Owner,
        reply: ReplyCreate,
    ) {
        match self.create_at(entry(parent, name), false) {
            Ok(attributes) => {
                let (handle, flags) = (FileHandle(0), FopenFlags::empty());
                reply.created(&CACHE_TTL, &attributes, Generation(0), handle, flags);
            }
            Err(error) => reply.error(error),
        }
    }

    fn link(&self, _: &Request, ino: INodeNo, newparent: INodeNo, newname: &OsStr, reply: ReplyEntry) {
        let volume = &mut self.0.lock().volume;
        let linked = volume.link(ino.0, entry(newparent, newname));
        reply_entry(reply, linked.and_then(|()| attributes(volume, ino.0)));
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(reply, self.0.lock().volume.remove(entry(parent, name)));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(reply, self.0.lock().volume.remove(entry(parent, name)));
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if !flags.is_empty() {
            return reply.error(Errno::EINVAL);
        }
        let from = entry(parent, name);
        let mut state = self.0.lock();
        let path = state.volume.path(&from);
        let attempt = state.attempt(Operation::Rename, &path);
        reply_empty(reply, attempt.and_then(|()| state.volume.rename(from, entry(newparent, newname))));
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.0.lock().volume.read(ino.0, offset, size as usize) {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let mut state = self.0.lock();
        let path = state.volume.path_of(ino.0);
        let attempt = state.attempt(Operation::Write, &path);
        match attempt.and_then(|()| state.volume.write(ino.0, offset, data)) {
            Ok(()) => reply.written(data.len() as u32),
            Err(error) => reply.error(error),
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        if mode != 0 {
            return reply.error(Errno::EOPNOTSUPP);
        }
        reply_empty(reply, self.0.lock().volume.grow(ino.0, offset + length));
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, datasync: bool, reply: ReplyEmpty) {
        reply_empty(reply, self.sync(ino.0, datasync));
    }

    fn fsyncdir(&self, _: &Request, ino: INodeNo, _: FileHandle, datasync: bool, reply: ReplyEmpty) {
        reply_empty(reply, self.sync(ino.0, datasync));
    }

    /// Inode numbers serve as offsets, so that the directory may change while it is read.
    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let volume = &self.0.lock().volume;
        for (number, name) in volume.list(ino.0).into_iter().filter(|(number, _)| *number > offset) {
            let is_directory = volume.size(number).is_ok_and(|size| size.is_none());
            let kind = if is_directory { FileType::Directory } else { FileType::RegularFile };
            if reply.add(INodeNo(number), number, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let volume = &self.0.lock().volume;
        let (all, free) = (volume.capacity() / PAGE, volume.capacity().saturating_sub(volume.used()) / PAGE);
        reply.statfs(all, free, free, 0, 0, PAGE as u32, 255, PAGE as u32);
    }
}
