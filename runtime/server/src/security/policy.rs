//! The security settings in effect, and the rules by which changed files replace them.
//!
//! There are four parts: the node's certificate with its key, the CA bundle, the deny list and the users. All must be
//! valid at the start. After that each is reloaded by itself, and an invalid one keeps its previous contents, so that
//! no broken file delays a revocation in another.

use std::sync::Arc;

use super::sources::{Contents, Sources, TlsMode};
use super::users::{DEFAULT, DefaultUser, Users};
use crate::tls::{Authorities, NodeTls, OwnCertificate};

/// The settings with the files that were loaded for them.
#[derive(Clone, Debug)]
pub(super) struct Policy {
    pub(super) sources: Sources,
    /// `None` if the mode is off, or if the files have not been valid since it was turned on.
    pub(super) tls: Option<Arc<NodeTls>>,
    pub(super) users: Arc<Users>,
    /// The contents that are in effect.
    pub(super) loaded: Contents,
    /// The contents of the latest attempt to load the files.
    pub(super) wanted: Contents,
}

/// A new certificate and a new CA bundle. `None` stands for the one in effect.
type Renewal<'a> = (Option<&'a Arc<OwnCertificate>>, Option<&'a Arc<Authorities>>);

/// Checks the files as the start of a node does. Returns the warnings, or else the errors.
pub(crate) fn check_files(sources: Sources) -> Result<Vec<String>, Vec<String>> {
    let is_due = Policy::load(sources)?.default_user() == DefaultUser::Unlisted;
    let warning = "auth.users_file has no entry for the user default, so the password in auth.password_file gives all \
                   rights; add an entry with the rights that it should have";
    Ok(is_due.then(|| warning.to_owned()).into_iter().collect())
}

impl Policy {
    /// Loads all files, or returns their problems.
    pub(super) fn load(sources: Sources) -> Result<Self, Vec<String>> {
        let wanted = sources.read();
        let (tls, users) = (sources.load_tls(&wanted), sources.load_users(&wanted, None));
        match (tls, users) {
            (Ok(tls), Ok(users)) => {
                Ok(Self { sources, tls: tls.map(Arc::new), users: Arc::new(users), loaded: wanted.clone(), wanted })
            }
            (tls, users) => Err([tls.err(), users.err()].into_iter().flatten().collect()),
        }
    }

    /// Returns the policy with the parts of `wanted` that are valid, and the problems of the others.
    pub(super) fn reload(&self, sources: Sources, wanted: Contents) -> (Self, Vec<String>) {
        let (mut next, mut problems) = (Self { sources, wanted, ..self.clone() }, Vec::new());
        match self.tls.as_deref().filter(|_| next.sources.tls_mode != TlsMode::Off) {
            Some(current) => next.renew_tls(current, &mut problems),
            // TLS is turned on or off as a whole.
            None => match next.sources.load_tls(&next.wanted) {
                Ok(tls) => {
                    next.tls = tls.map(Arc::new);
                    next.loaded = Contents { users: next.loaded.users, ..next.wanted.clone() };
                }
                Err(problem) => problems.push(problem),
            },
        }
        let load = || next.sources.load_users(&next.wanted, Some(&self.users));
        if let Some(users) = load_if(next.wanted.users != next.loaded.users, load, &mut problems) {
            next.users = users;
            next.loaded.users.clone_from(&next.wanted.users);
        }
        (next, problems)
    }

    pub(super) fn default_user(&self) -> DefaultUser {
        match self.users.get(DEFAULT).filter(|_| !self.sources.users_file.is_empty()) {
            Some(user) if user.is_unlisted => DefaultUser::Unlisted,
            Some(_) => DefaultUser::Listed,
            None => DefaultUser::Unaffected,
        }
    }

    /// Returns the mode that is in effect.
    pub(super) fn tls_mode(&self) -> TlsMode {
        if self.tls.is_some() { self.sources.tls_mode } else { TlsMode::Off }
    }

    /// Returns the TLS configuration if peers are dialed with it.
    pub(super) fn dialing_tls(&self) -> Option<&NodeTls> {
        self.tls.as_deref().filter(|_| self.sources.tls_mode != TlsMode::Accept)
    }

    fn renew_tls(&mut self, current: &NodeTls, problems: &mut Vec<String>) {
        let Self { sources, wanted, loaded, .. } = self;
        let own = load_if(wanted.own != loaded.own, || sources.load_own(wanted), problems);
        let authorities = load_if(wanted.ca != loaded.ca, || sources.load_authorities(wanted), problems);
        let deny = load_if(wanted.deny != loaded.deny, || sources.load_deny_list(wanted), problems);
        let (own, authorities) = choose_renewal(sources, current, (own.as_ref(), authorities.as_ref()), problems);
        if own.is_some() {
            loaded.own.clone_from(&wanted.own);
        }
        if authorities.is_some() {
            loaded.ca.clone_from(&wanted.ca);
        }
        if deny.is_some() {
            loaded.deny.clone_from(&wanted.deny);
        }
        if own.is_some() || authorities.is_some() || deny.is_some() {
            self.tls = Some(Arc::new(NodeTls::new(
                Arc::clone(own.unwrap_or(&current.own)),
                Arc::clone(authorities.unwrap_or(&current.authorities)),
                deny.unwrap_or_else(|| Arc::clone(&current.deny)),
            )));
        }
    }
}

/// Returns a part if it has changed and is valid.
fn load_if<T>(
    has_changed: bool,
    load: impl FnOnce() -> Result<T, String>,
    problems: &mut Vec<String>,
) -> Option<Arc<T>> {
    has_changed.then(load)?.map(Arc::new).map_err(|problem| problems.push(problem)).ok()
}

/// Returns as much of a renewal as leaves the node with a certificate that its CA bundle accepts.
fn choose_renewal<'a>(
    sources: &Sources,
    current: &NodeTls,
    (own, authorities): Renewal<'a>,
    problems: &mut Vec<String>,
) -> Renewal<'a> {
    let check = |(own, authorities): Renewal<'_>| {
        sources.check_own(own.unwrap_or(&current.own), authorities.unwrap_or(&current.authorities))
    };
    let Err(problem) = check((own, authorities)) else { return (own, authorities) };
    let mut parts = [(None, authorities), (own, None), (None, None)].into_iter();
    // If the current certificate has expired, no bundle accepts it. That must not keep a CA from being removed.
    let chosen = parts.find(|part| check(*part).is_ok()).unwrap_or((None, authorities));
    if (chosen.0.is_some(), chosen.1.is_some()) != (own.is_some(), authorities.is_some()) {
        problems.push(problem);
    }
    chosen
}
