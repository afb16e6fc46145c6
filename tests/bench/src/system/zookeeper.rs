//! ZooKeeper: an instance is the ephemeral node `/SERVICE/ID`, and a renewal is a session ping.
//!
//! This speaks the wire protocol directly, because client libraries do not let the caller send pings.

use std::collections::HashSet;

use anyhow::{Result, ensure};
use bytes::{Buf, Bytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{Session, TTL_SECONDS, value};

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const GET_CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const PING: i32 = 11;
const MULTI_READ: i32 = 22;
const ADD_WATCH: i32 = 106;

const EVENT_XID: i32 = -1;
const PING_XID: i32 = -2;
const NODE_EXISTS: i32 = -110;
const ALL_PERMISSIONS: i32 = 31;
const PERSISTENT_RECURSIVE: i32 = 1;
const STAT_BYTES: usize = 68;

/// A record in Jute encoding.
#[derive(Default)]
struct Record(Vec<u8>);

impl Record {
    fn path(path: &str) -> Self {
        Self::default().buffer(path)
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend(bytes);
        self
    }

    fn int(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn flag(self, value: bool) -> Self {
        self.raw(&[value.into()])
    }

    fn buffer(self, value: impl AsRef<[u8]>) -> Self {
        self.int(value.as_ref().len() as i32).raw(value.as_ref())
    }
}

fn take(frame: &mut Bytes, length: usize) -> Result<Bytes> {
    ensure!(frame.len() >= length, "truncated response");
    Ok(frame.split_to(length))
}

fn string(frame: &mut Bytes) -> Result<String> {
    let length = frame.try_get_i32()?.try_into()?;
    Ok(String::from_utf8(take(frame, length)?.to_vec())?)
}

pub struct ZooKeeper {
    stream: BufReader<TcpStream>,
    xid: i32,
    /// Paths known to exist.
    existing: HashSet<String>,
}

impl ZooKeeper {
    pub async fn connect(port: u16) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        let mut session = Self { stream: BufReader::new(stream), xid: 0, existing: HashSet::new() };
        // Protocol version, last zxid, timeout, session ID, password, read-only.
        let hello = Record::default().int(0).raw(&[0; 8]).int(TTL_SECONDS * 1000).raw(&[0; 8]);
        session.send(hello.buffer([0; 16]).flag(false)).await?;
        let mut response = session.receive().await?;
        take(&mut response, 4)?;
        ensure!(response.try_get_i32()? > 0, "the session was refused");
        Ok(session)
    }

    async fn send(&mut self, record: Record) -> Result<()> {
        Ok(self.stream.write_all(&Record::default().buffer(record.0).0).await?)
    }

    async fn receive(&mut self) -> Result<Bytes> {
        let length = self.stream.read_u32().await?;
        ensure!(length < 64 << 20, "oversized response");
        let mut frame = vec![0; length as usize];
        self.stream.read_exact(&mut frame).await?;
        Ok(frame.into())
    }

    /// The body is empty if the node to create already exists.
    async fn response(&mut self, xid: i32) -> Result<Bytes> {
        let mut frame = self.receive().await?;
        let (received, _zxid, error) = (frame.try_get_i32()?, frame.try_get_i64()?, frame.try_get_i32()?);
        ensure!(received == xid && matches!(error, 0 | NODE_EXISTS), "xid {received}, error {error}");
        Ok(frame)
    }

    async fn call(&mut self, operation: i32, body: Record) -> Result<Bytes> {
        self.xid += 1;
        let xid = if operation == PING { PING_XID } else { self.xid };
        self.send(Record::default().int(xid).int(operation).raw(&body.0)).await?;
        self.response(xid).await
    }

    /// Returns false if the node exists.
    async fn create(&mut self, path: &str, value: &str, ephemeral: bool) -> Result<bool> {
        if !self.existing.insert(path.to_owned()) {
            return Ok(false);
        }
        let node =
            Record::path(path).buffer(value).int(1).int(ALL_PERMISSIONS).buffer("world").buffer("anyone");
        Ok(!self.call(CREATE, node.int(ephemeral.into())).await?.is_empty())
    }
}

#[tonic::async_trait]
impl Session for ZooKeeper {
    async fn register(&mut self, service: &str, id: &str) -> Result<()> {
        self.create(&format!("/{service}"), "", false).await?;
        let path = format!("/{service}/{id}");
        if !self.create(&path, &value(), true).await? {
            self.call(SET_DATA, Record::path(&path).buffer(value()).int(-1)).await?;
        }
        Ok(())
    }

    async fn renew(&mut self) -> Result<()> {
        self.call(PING, Record::default()).await.map(drop)
    }

    async fn discover(&mut self, service: &str, linearizable: bool) -> Result<usize> {
        let parent = format!("/{service}");
        if linearizable {
            self.call(SYNC, Record::path(&parent)).await?;
        }
        let mut children = self.call(GET_CHILDREN, Record::path(&parent).flag(false)).await?;
        let count = children.try_get_i32()?.try_into()?;
        let mut reads = Record::default();
        for _ in 0..count {
            let path = format!("{parent}/{}", string(&mut children)?);
            reads = reads.int(GET_DATA).flag(false).int(-1).buffer(path).flag(false);
        }
        let mut results = self.call(MULTI_READ, reads.int(-1).flag(true).int(-1)).await?;
        for _ in 0..count {
            ensure!(take(&mut results, 9)?.get_i32() == GET_DATA, "a read failed");
            string(&mut results)?;
            take(&mut results, STAT_BYTES)?;
        }
        Ok(count)
    }

    async fn watch(&mut self, service: &str) -> Result<()> {
        let parent = format!("/{service}");
        self.call(SYNC, Record::path(&parent)).await?;
        self.call(ADD_WATCH, Record::path(&parent).int(PERSISTENT_RECURSIVE)).await.map(drop)
    }

    /// An event carries no payload, so this also reads the node.
    async fn next_event(&mut self) -> Result<()> {
        let mut event = self.response(EVENT_XID).await?;
        take(&mut event, 8)?;
        self.call(GET_DATA, Record::path(&string(&mut event)?).flag(false)).await.map(drop)
    }

    async fn is_leader(&mut self) -> Result<bool> {
        let mut stream = TcpStream::connect(self.stream.get_ref().peer_addr()?).await?;
        stream.write_all(b"srvr").await?;
        let mut status = String::new();
        stream.read_to_string(&mut status).await?;
        Ok(status.contains("Mode: leader"))
    }
}
