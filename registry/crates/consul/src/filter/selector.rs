//! The fields that a filter can select at each endpoint.

/// The shape of the rows that an endpoint returns.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Schema {
    Health,
    Catalog,
    Service,
    Check,
    Node,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Field {
    Name,
    Id,
    Kind,
    Address,
    Port,
    Tags,
    Meta,
    MetaValue(String),
    Node,
    NodeAddress,
    CheckId,
    CheckName,
    CheckStatus,
}

impl Schema {
    fn selectors(self) -> &'static [(&'static str, Field)] {
        match self {
            Self::Health => &[
                ("Service.Service", Field::Name),
                ("Service.ID", Field::Id),
                ("Service.Kind", Field::Kind),
                ("Service.Address", Field::Address),
                ("Service.Port", Field::Port),
                ("Service.Tags", Field::Tags),
                ("Service.Meta", Field::Meta),
                ("Node.Node", Field::Node),
                ("Node.Address", Field::NodeAddress),
                ("Checks.CheckID", Field::CheckId),
                ("Checks.Name", Field::CheckName),
                ("Checks.Status", Field::CheckStatus),
            ],
            Self::Catalog => &[
                ("ServiceName", Field::Name),
                ("ServiceID", Field::Id),
                ("ServiceKind", Field::Kind),
                ("ServiceAddress", Field::Address),
                ("ServicePort", Field::Port),
                ("ServiceTags", Field::Tags),
                ("ServiceMeta", Field::Meta),
                ("Node", Field::Node),
                ("Address", Field::NodeAddress),
            ],
            Self::Service => &[
                ("Service", Field::Name),
                ("ID", Field::Id),
                ("Kind", Field::Kind),
                ("Address", Field::Address),
                ("Port", Field::Port),
                ("Tags", Field::Tags),
                ("Meta", Field::Meta),
            ],
            Self::Check => &[
                ("ServiceName", Field::Name),
                ("ServiceID", Field::Id),
                ("ServiceTags", Field::Tags),
                ("Node", Field::Node),
                ("CheckID", Field::CheckId),
                ("Name", Field::CheckName),
                ("Status", Field::CheckStatus),
            ],
            Self::Node => &[("Node", Field::Node), ("Address", Field::NodeAddress)],
        }
    }

    pub(super) fn field(self, path: &[String]) -> Option<Field> {
        let find = |path: &[String]| self.selectors().iter().find(|(name, _)| name.split('.').eq(path));
        let (key, parent) = path.split_last()?;
        match find(parent) {
            Some((_, Field::Meta)) => Some(Field::MetaValue(key.clone())),
            _ => find(path).map(|(_, field)| field.clone()),
        }
    }

    pub(super) fn names(self) -> String {
        self.selectors().iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
    }
}
