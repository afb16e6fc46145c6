//! etcd: an instance is the key `/SERVICE/ID`, attached to a lease.

use anyhow::{Context, Result, ensure};
use etcd_client::{
    Client, GetOptions, LeaseKeepAliveStream, LeaseKeeper, PutOptions, WatchOptions, WatchStream,
};

use super::{Session, TTL_SECONDS, value};

pub struct Etcd {
    client: Client,
    lease: i64,
    renewals: Option<(LeaseKeeper, LeaseKeepAliveStream)>,
    watch: Option<WatchStream>,
}

impl Etcd {
    pub async fn connect(port: u16) -> Result<Self> {
        let client = Client::connect([format!("http://127.0.0.1:{port}")], None).await?;
        Ok(Self { client, lease: 0, renewals: None, watch: None })
    }
}

#[tonic::async_trait]
impl Session for Etcd {
    async fn open_lease(&mut self) -> Result<()> {
        self.lease = self.client.lease_grant(TTL_SECONDS.into(), None).await?.id();
        self.renewals = Some(self.client.lease_keep_alive(self.lease).await?);
        Ok(())
    }

    async fn register(&mut self, service: &str, id: &str) -> Result<()> {
        let options = PutOptions::new().with_lease(self.lease);
        self.client.put(format!("/{service}/{id}"), value(), Some(options)).await?;
        Ok(())
    }

    async fn renew(&mut self) -> Result<()> {
        let (keeper, responses) = self.renewals.as_mut().context("no lease")?;
        keeper.keep_alive().await?;
        ensure!(responses.message().await?.is_some_and(|response| response.ttl() > 0), "the lease expired");
        Ok(())
    }

    async fn discover(&mut self, service: &str, linearizable: bool) -> Result<usize> {
        let prefix = GetOptions::new().with_prefix();
        let options = if linearizable { prefix } else { prefix.with_serializable() };
        Ok(self.client.get(format!("/{service}/"), Some(options)).await?.kvs().len())
    }

    async fn watch(&mut self, service: &str) -> Result<()> {
        let mut watch =
            self.client.watch(format!("/{service}/"), Some(WatchOptions::new().with_prefix())).await?;
        ensure!(watch.message().await?.is_some_and(|response| response.created()), "the watch was refused");
        self.watch = Some(watch);
        Ok(())
    }

    async fn next_event(&mut self) -> Result<()> {
        let watch = self.watch.as_mut().context("no watch")?;
        while watch.message().await?.context("the watch ended")?.events().is_empty() {}
        Ok(())
    }

    async fn is_leader(&mut self) -> Result<bool> {
        self.discover("absent", true).await?;
        let status = self.client.status().await?;
        Ok(status.header().is_some_and(|header| header.member_id() == status.leader()))
    }
}
