//! The seam between the cluster and the work that it does.
//!
//! A node elects leaders, grants jobs, moves files and watches its own health. What the jobs are, who submits them and
//! what their results mean is up to a [`Workload`].

use std::net::SocketAddr;
use std::sync::Arc;

use riftmesh_base::ConfigurationName;
use riftmesh_httpd::answer::Responder;
use riftmesh_httpd::route::Route;
use serde_json::Value;

use crate::cluster::scheduler::Planner;
use crate::files::BlobAccess;
use crate::http::HttpHandlers;
use crate::monitoring::workload_view::{VoterServices, WorkloadView};
use crate::peers::client::ClientFactory;
use crate::runtime::background::Background;
use crate::runtime::settings::SettingSpec;
use crate::worker::handler::JobHandler;

/// The work that a cluster does. All its nodes must have the same.
pub trait Workload: Send + Sync + 'static {
    /// Returns the configurations that built-in jobs may name. The state has room for only a few, and never removes
    /// any.
    fn configurations(&self) -> Vec<ConfigurationName> {
        Vec::new()
    }

    fn jobs(&self) -> Arc<dyn JobHandler>;

    /// True if every worker may have a blob that begins with these bytes, although the state does not name it.
    fn is_public(&self, _start: &[u8]) -> bool {
        false
    }

    fn settings(&self) -> Vec<SettingSpec> {
        Vec::new()
    }

    /// Returns its startup options for a node's diagnosis, by name. They must hold no secret.
    fn options(&self) -> Vec<(&'static str, Value)> {
        Vec::new()
    }

    /// Returns its answers, problems and metrics on a voter.
    fn view(&self, _voter: &VoterServices) -> Arc<dyn WorkloadView> {
        Arc::new(())
    }

    fn planner(&self, _voter: &VoterServices) -> Option<Box<dyn Planner>> {
        None
    }

    /// Starts its background work on a node, and returns its routes.
    fn start(&self, _node: &NodeServices) -> Vec<Route> {
        Vec::new()
    }
}

pub struct NodeServices {
    pub responder: Responder,
    pub http: SocketAddr,
    /// The handlers behind the cluster's own routes.
    pub handlers: HttpHandlers,
    pub blobs: Arc<BlobAccess>,
    pub clients: ClientFactory,
    pub background: Background,
    /// `None` on a worker.
    pub voter: Option<VoterServices>,
}
