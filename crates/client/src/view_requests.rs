//! The read-only views: the caller, mounts, namespaces, policies and grants.

use super::{Client, ClientError, store_client::explain_unknown_route};
use conclave_proto::mount_query::MountQuery;
use conclave_proto::views::{
    CallerDescription, DEFAULT_ACCESSOR, GetPolicy, GrantList, MountDescription, MountList,
    NamespaceDescription, NamespaceList, NamespaceRequest, PolicyDescription, PolicyList,
};

impl Client {
    /// Returns who the caller is, with their grants or their token's policies. Requires no permission.
    pub async fn whoami(&self) -> Result<CallerDescription, ClientError> {
        let response = self.get_json("whoami").await;
        response
            .map_err(explain_unknown_route)
            .map_err(ClientError::of_reading)
    }

    /// Lists the secrets engines and auth methods of a namespace and its descendants. `None` is the root namespace. A caller
    /// without `operate` sees only the mounts in which they have a permission.
    pub async fn mounts(&self, namespace: Option<&str>) -> Result<Vec<MountDescription>, ClientError> {
        let list: MountList = self
            .read_new_route("mounts/list", &in_namespace(namespace))
            .await?;
        Ok(list.mounts)
    }

    /// A cheap request that fails on a node older than 0.3.
    pub(super) async fn look_up_default_mount(&self) -> Result<MountList, ClientError> {
        let route = MountQuery::default().with_accessor(DEFAULT_ACCESSOR).route();
        self.read_new_route(&route, &in_namespace(None)).await
    }

    /// Lists the descendants of a namespace in which [`Self::mounts`] shows a mount.
    pub async fn namespaces(
        &self,
        namespace: Option<&str>,
    ) -> Result<Vec<NamespaceDescription>, ClientError> {
        let list: NamespaceList = self
            .read_new_route("namespaces/list", &in_namespace(namespace))
            .await?;
        Ok(list.namespaces)
    }

    /// Lists the names of a namespace's ACL policies. Requires `operate`; a token needs `list` on `sys/policies/acl`.
    pub async fn policies(&self, namespace: Option<&str>) -> Result<Vec<String>, ClientError> {
        let list: PolicyList = self
            .read_new_route("policies/list", &in_namespace(namespace))
            .await?;
        Ok(list.policies)
    }

    /// Returns an ACL policy. Requires `operate`; a token needs `read` on `sys/policies/acl/NAME`.
    pub async fn policy(
        &self,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<PolicyDescription, ClientError> {
        let mut request = GetPolicy::default();
        (request.namespace, request.name) = (namespace.map(str::to_owned), name.to_owned());
        self.read_new_route("policies/get", &request).await
    }

    /// Returns the grants that the responding node has loaded. Use [`Self::at`] to choose the node. Requires `operate`.
    pub async fn grants(&self) -> Result<GrantList, ClientError> {
        let response = self.get_json("grants").await;
        response
            .map_err(explain_unknown_route)
            .map_err(ClientError::of_reading)
    }
}

fn in_namespace(namespace: Option<&str>) -> NamespaceRequest {
    let mut request = NamespaceRequest::default();
    request.namespace = namespace.map(str::to_owned);
    request
}
