//! One pass of a job: reads the registry, plans, and writes the difference.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::{DeleteParams, PostParams, Preconditions};
use registry_proto::v1::{BatchRegisterRequest, Instance, InstanceFilter, ServiceDiscoveryRequest};
use tokio::time::{sleep, timeout};

use super::binding::{Annotated, Binding, Direction, Target};
use super::jobs::Job;
use super::link::Link;
use super::problem::{Problem, Reason};
use super::slice::Slice;
use super::{Name, Syncer, export, import};
use crate::context::SEEN_TIMEOUT;
use crate::crd::MANAGER;
use crate::error::status_code;

/// The next pass continues the work of one that timed out.
const PASS_TIMEOUT: Duration = Duration::from_secs(60);
const PAGE_SIZE: u32 = 1000;
/// Keeps a batch with the most tags and ports below the request limit of 1 MiB.
const BATCH_SIZE: usize = 128;
const CONCURRENT_WRITES: usize = 8;

#[derive(Default)]
pub(super) struct Outcome {
    /// The Services that the problems apply to.
    pub services: Vec<Arc<Annotated>>,
    pub problems: Vec<Problem>,
    pub failure: Option<Problem>,
    pub needs_retry: bool,
}

impl Syncer {
    pub(super) async fn pass(&self, job: &Job) -> Outcome {
        let mut outcome = Outcome::default();
        let result = match job {
            Job::Export(target) => self.export(target, &mut outcome).await,
            Job::Service(name) => self.import(name, &mut outcome).await,
        };
        outcome.needs_retry |= result.is_err();
        Outcome { failure: result.err(), ..outcome }
    }

    /// Call it before reading the caches, or a list that completes in between would make them seem empty.
    fn require_lists(&self, namespace: &str) -> Result<(), Problem> {
        let has_services = self.services.lock().is_listed(namespace);
        if has_services && self.slices.lock().is_listed(namespace) {
            return Ok(());
        }
        Err(Reason::SyncUnavailable.because("the operator cannot list Services and EndpointSlices"))
    }

    /// Runs `work` in one of the cluster's slots, unless it times out or the link closes.
    async fn limited(
        &self,
        link: &Link,
        direction: Direction,
        work: BoxFuture<'_, Result<(), Problem>>,
    ) -> Result<(), Problem> {
        let _slot = link.passes.acquire().await;
        let started = Instant::now();
        let result = timeout(PASS_TIMEOUT, link.closed.run_until_cancelled(work)).await;
        self.setup.metrics.sync.passed(direction.as_str(), started.elapsed());
        result.ok().flatten().unwrap_or_else(|| Err(Reason::SyncUnavailable.because("sync was interrupted")))
    }

    async fn export(&self, target: &Target, outcome: &mut Outcome) -> Result<(), Problem> {
        let listed = self.require_lists(&target.service.namespace);
        // One snapshot, so that a Service whose annotations are being corrected is in one of the two sets.
        let (mut services, invalid) = {
            let cache = self.services.lock();
            (cache.find(&Some(target.clone())), cache.find(&None))
        };
        services.retain(|service| service.direction == Direction::Export);
        outcome.services.clone_from(&services);
        listed?;
        let link = match self.link(&target.cluster) {
            // A new link scans for leftovers.
            Err(_) if services.is_empty() => return Ok(()),
            link => link?,
        };
        let work = async {
            let mut sources = Vec::new();
            for service in &services {
                let Ok(binding) = &service.binding else { continue };
                if self.admit(binding, outcome)?.is_some() {
                    sources.push((binding, self.slices.lock().find(&binding.service)));
                }
            }
            let mut plan = export::Plan::new(&sources);
            let namespace = &target.service.namespace;
            let is_invalid =
                |name: &str| invalid.iter().any(|it| it.name.name == name && it.name.namespace == *namespace);
            let observe = |instance: &Instance| {
                plan.observe(instance, is_invalid);
                Ok(())
            };
            read(&link, &target.service, &[], observe).await?;
            outcome.problems.extend(plan.problems());
            // Invalid annotations name no target, so their removal does not wake this job.
            outcome.needs_retry = plan.has_retained;
            self.write_instances(&link, plan).await
        };
        self.limited(&link, Direction::Export, work.boxed()).await
    }

    /// Returns `None` if access is denied, and fails if it is unknown.
    fn admit(&self, binding: &Binding, outcome: &mut Outcome) -> Result<Option<Arc<Link>>, Problem> {
        match self.authorize(binding) {
            Err(problem) if problem.reason == Reason::SyncDenied => {
                outcome.problems.push(problem);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Adds capacity first. A rejected addition, as with a full quota, must not block drains or removals.
    async fn write_instances(&self, link: &Link, plan: export::Plan<'_>) -> Result<(), Problem> {
        let create: Vec<_> = plan.create.into_values().collect();
        let created = self.register(link, &create).await;
        let updated = self.register(link, &plan.update).await;
        for requests in plan.remove.chunks(CONCURRENT_WRITES) {
            for result in join_all(requests.iter().map(|it| link.client.deregister(it.clone()))).await {
                self.setup.metrics.sync.wrote(Direction::Export.as_str());
                result.map_err(registry_problem)?;
            }
        }
        created.and(updated).map_err(registry_problem)
    }

    async fn register(
        &self,
        link: &Link,
        entries: &[export::Entry<'_>],
    ) -> Result<(), registry_client::Error> {
        let send = |batch: &[export::Entry<'_>]| {
            self.setup.metrics.sync.wrote(Direction::Export.as_str());
            let registrations = batch.iter().map(export::Entry::request).collect();
            let ttl = Some(prost_types::Duration::default());
            link.client
                .batch_register(BatchRegisterRequest { registrations, ttl, ..Default::default() })
                .boxed()
        };
        for batch in entries.chunks(BATCH_SIZE) {
            let Err(error) = send(batch).await else { continue };
            // A batch is atomic, but the entries before the rejected one fit the quota.
            let accepted = error.detail("index").and_then(|index| batch.get(..index.parse().ok()?));
            if let Some(accepted @ [_, ..]) = accepted {
                send(accepted).await?;
            }
            return Err(error);
        }
        Ok(())
    }

    async fn import(&self, name: &Name, outcome: &mut Outcome) -> Result<(), Problem> {
        let listed = self.require_lists(&name.namespace);
        let service = self.services.lock().get(name);
        let service = service.filter(|it| it.direction == Direction::Import || it.binding.is_err());
        outcome.services.extend(service.clone());
        listed?;
        let admitted = match service.as_ref().map(|service| &service.binding) {
            Some(Ok(binding)) => self.admit(binding, outcome)?.zip(Some(binding)),
            Some(Err(cause)) => {
                outcome.problems.push(Reason::InvalidAnnotation.because(cause));
                return Ok(());
            }
            None => None,
        };
        let Some((link, binding)) = admitted else {
            let mut delete = self.slices.lock().find(name);
            delete.retain(|slice| slice.imported_for.is_some());
            return self.write_slices(&import::Plan { delete, ..import::Plan::default() }).await;
        };
        let work = async {
            let mut desired = import::Desired::new(binding, &self.setup.import_networks);
            read(&link, &binding.target.service, &binding.tags, |it| desired.observe(it)).await?;
            let existing = self.slices.lock().find(name);
            let plan = desired.plan(&existing);
            outcome.problems.extend(plan.problem.clone());
            self.write_slices(&plan).await
        };
        self.limited(&link, Direction::Import, work.boxed()).await
    }

    /// A rejected write does not block the others, which may remove dead or forbidden addresses.
    async fn write_slices(&self, plan: &import::Plan) -> Result<(), Problem> {
        let mut results = Vec::new();
        for slices in plan.write.chunks(CONCURRENT_WRITES) {
            results.extend(join_all(slices.iter().map(|slice| self.put_slice(slice))).await);
        }
        for slices in plan.delete.chunks(CONCURRENT_WRITES) {
            results.extend(join_all(slices.iter().map(|slice| self.delete_slice(slice))).await);
        }
        results.into_iter().collect()
    }

    async fn put_slice(&self, slice: &Slice) -> Result<(), Problem> {
        let api = Api::namespaced(self.setup.client.clone(), &slice.service.namespace);
        let params = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        let result = match slice.version {
            Some(_) => api.replace(&slice.name, &params, &slice.render()).await,
            None => api.create(&params, &slice.render()).await,
        };
        self.confirm(slice, result.map(drop)).await
    }

    async fn delete_slice(&self, slice: &Slice) -> Result<(), Problem> {
        let api = Api::<EndpointSlice>::namespaced(self.setup.client.clone(), &slice.service.namespace);
        let unchanged = Preconditions { uid: None, resource_version: slice.version.clone() };
        let result = match api.delete(&slice.name, &DeleteParams::default().preconditions(unchanged)).await {
            Err(error) if status_code(&error) == Some(404) => Ok(()),
            result => result.map(drop),
        };
        self.confirm(slice, result).await
    }

    /// Waits until the cache reflects a write, so that the next pass does not repeat it.
    async fn confirm(&self, slice: &Slice, result: kube::Result<()>) -> Result<(), Problem> {
        self.setup.metrics.sync.wrote(Direction::Import.as_str());
        let name = Name::new(&slice.service.namespace, &slice.name);
        result.map_err(|error| {
            Reason::SyncFailed.because(format_args!("cannot write EndpointSlice {name}: {error}"))
        })?;
        let cached_version = || self.slices.lock().get(&name).and_then(|cached| cached.version.clone());
        let deadline = Instant::now() + SEEN_TIMEOUT;
        while cached_version() == slice.version && Instant::now() < deadline {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }
}

/// Visits the instances with these tags. The read is linearizable, so it fails without a quorum.
async fn read(
    link: &Link,
    service: &Name,
    tags: &[String],
    mut visit: impl FnMut(&Instance) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let mut request = ServiceDiscoveryRequest {
        namespace: service.namespace.clone(),
        service_name: service.name.clone(),
        filter: (!tags.is_empty()).then(|| InstanceFilter { tags: tags.to_vec(), ..Default::default() }),
        page_size: PAGE_SIZE,
        ..ServiceDiscoveryRequest::default()
    };
    loop {
        let page = link.client.discover(request.clone()).await.map_err(registry_problem)?;
        page.instances.iter().try_for_each(&mut visit)?;
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}

fn registry_problem(error: registry_client::Error) -> Problem {
    let is_outage = matches!(error.code(), tonic::Code::Unavailable | tonic::Code::DeadlineExceeded);
    let reason = if is_outage { Reason::SyncUnavailable } else { Reason::SyncFailed };
    reason.because(format_args!("registry request failed: {error}"))
}
