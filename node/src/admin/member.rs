//! Commands that list and change the members of a cluster. Changes return a description of their result.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    path::Path,
    time::{Duration, SystemTime},
};

use blixard_rpc::{Code, Status, status::OneLine};
use blixard_services::cluster::{
    ClusterAdmin as _, ClusterAdminClient, ListResponse, MemberReachability, MemberStatus,
    NewMember, NewToken, PeerRole,
};
use blixard_services::vm::VmsClient;
use futures_util::future::join_all;
use serde_json::json;

use super::status::Admin;
use crate::{
    Failure,
    cluster::{
        peers::member_info,
        token::Token,
        tokens::{Tokens as _, TokensClient, id_of},
    },
    control::{Control as _, Fate, Listed},
    monitor::inventory,
    output::{self, say},
    quoted::quoted,
    relays::Relays,
};

/// Returns the members and the other keys with a role, as a table or as JSON. Also returns an error if
/// that list is partial, unless `allows_partial` is set.
///
/// # Errors
///
/// Returns an error if no member responds.
pub async fn list(
    folder: &Path,
    json: bool,
    allows_partial: bool,
) -> Result<(String, Option<Failure>), Failure> {
    let admin = Admin::current(folder).await?;
    let list = admin.cluster().await?.list().await?;
    let (drained, (listed, mut gaps)) = tokio::join!(admin.drained(), in_files(&admin, &list));
    if list.leader.is_none() {
        gaps.insert(
            0,
            "the cluster has no leader; the list may be outdated".to_owned(),
        );
    }
    if let Err(error) = admin.save(folder, &list).await {
        eprintln!(
            "the list of nodes in {} cannot be updated: {error}",
            folder.display()
        );
    }
    admin.close().await;
    let text = if json {
        to_json(&list, &drained, &listed)
    } else {
        table(&list, &drained, &listed)
    };
    if allows_partial {
        gaps.drain(..).for_each(|it| eprintln!("{it}"));
    }
    Ok((
        text,
        (!gaps.is_empty())
            .then(|| format!("{}; add --allow-partial to accept that", gaps.join("; ")).into()),
    ))
}

/// Keys in the files of roles, other than those of the members, with the nodes whose files have them.
type InFiles = BTreeMap<Listed, Vec<u64>>;

/// Asks each member for its file of roles. Also describes the files that are missing.
async fn in_files(admin: &Admin, list: &ListResponse) -> (InFiles, Vec<String>) {
    let members = list
        .members
        .iter()
        .filter(|it| it.status != MemberStatus::Joined);
    let asked = members.map(|it| async move {
        let roles = async {
            if it.reachable == MemberReachability::Unreachable {
                return Err(Status::unavailable("it is not reachable"));
            }
            admin
                .control(it.id)?
                .with(admin.patience().await)
                .roles()
                .await
        };
        (it.id, roles.await)
    });
    let (mut listed, mut gaps) = (InFiles::new(), Vec::new());
    for (id, answer) in join_all(asked).await {
        match answer {
            Ok(keys) => {
                let is_member = |key: &Listed| {
                    key.roles == ["node"] && list.members.iter().any(|it| it.key == key.key)
                };
                keys.into_iter()
                    .filter(|it| !is_member(it))
                    .for_each(|it| listed.entry(it).or_default().push(id));
            }
            Err(status) if status.code() == Code::PermissionDenied => {
                eprintln!(
                    "only operators and administrators see the clients, and the keys in the files of roles"
                );
                return Default::default();
            }
            Err(status) => gaps.push(format!(
                "the file of roles of node {id} is not listed ({})",
                OneLine(status.message())
            )),
        }
    }
    (listed, gaps)
}

/// Adds a node.
///
/// # Errors
///
/// Returns an error if the node cannot be reached, or if its id belongs to another node.
pub(crate) async fn add(folder: &Path, member: NewMember) -> Result<String, Failure> {
    let id = member.id;
    change(folder, async |admin, cluster| {
        introduce(admin, cluster, id).await;
        Ok(match cluster.add(member).await?.changed {
            true => format!("node {id} is a member and votes"),
            false => format!("node {id} was a member already"),
        })
    })
    .await
}

/// Removes a node by its id, or a client by its name or key.
///
/// # Errors
///
/// Returns an error if the node is the only one, or if there is no such client.
pub(crate) async fn remove(folder: &Path, who: &str) -> Result<String, Failure> {
    change(folder, async |_, cluster| {
        let changed = match who.parse() {
            Ok(id) => cluster.remove(id).await?.changed,
            Err(_) => cluster.revoke(who.to_owned()).await?.changed,
        };
        Ok(match changed {
            true => format!("{who} was removed and has no role any more"),
            false => format!("{who} was not a member"),
        })
    })
    .await
}

/// Replaces a member that runs with an empty data folder. If the member does not respond, returns how another machine can replace it.
///
/// # Errors
///
/// Returns an error if there is no such member.
pub(crate) async fn replace(folder: &Path, id: u64) -> Result<String, Failure> {
    change(folder, async |admin, cluster| {
        introduce(admin, cluster, id).await;
        match cluster.replace(id).await {
            Ok(done) if done.changed => {
                let lost = lost_with(admin, id, true).await;
                let undo = if lost.is_empty() { "" } else { UNDO_REPLACE };
                return Ok(format!(
                    "node {id} has received all data and votes{lost}{undo}"
                ));
            }
            Ok(_) => return Ok(format!("node {id} has its data; nothing was changed")),
            // The member does not respond.
            Err(status) if status.code() == Code::FailedPrecondition => eprintln!("{status}\n"),
            Err(status) => return Err(status.into()),
        }
        let token = NewToken {
            role: PeerRole::Node,
            id: Some(id),
            replace: true,
            ..NewToken::default()
        };
        let text = create_token(folder, cluster, token).await?;
        Ok(next_step(&token_id(&text)?, &text, PeerRole::Node))
    })
    .await
}

/// Transfers the leadership.
///
/// # Errors
///
/// Returns an error if the node cannot become the leader.
pub async fn lead(folder: &Path, id: u64) -> Result<String, Failure> {
    change(folder, async |_, cluster| {
        cluster.transfer(id).await?;
        Ok(format!("node {id} is the leader"))
    })
    .await
}

/// Creates a token, and prints it on a line of its own.
///
/// # Errors
///
/// Returns an error if the id belongs to a node.
pub(crate) async fn token(folder: &Path, token: NewToken) -> Result<(), Failure> {
    let role = token.role;
    let admin = Admin::current(folder).await?;
    let text = create_token(folder, &admin.cluster().await?, token).await?;
    output::print(
        &text,
        Some(json!({ "token": text, "id": token_id(&text)? })),
    );
    eprintln!("\n{}", next_step(&token_id(&text)?, "TOKEN", role));
    admin.close().await;
    Ok(())
}

/// Prints the tokens of the cluster.
pub(crate) async fn list_tokens(folder: &Path) -> Result<(), Failure> {
    let mut rows = vec![["id", "role", "expires", "used by", "issuer"].map(str::to_owned)];
    let mut all = Vec::new();
    for token in with_tokens(folder, |it| async move { it.list().await }).await? {
        let end = token
            .expires_at
            .and_then(|it| it.duration_since(SystemTime::UNIX_EPOCH).ok());
        all.push(json!({
            "id": token.id,
            "role": token.role,
            "expiresAt": end.map(|it| it.as_secs()),
            "usedBy": token.used_by,
            "issuer": token.issuer,
        }));
        let left = token
            .expires_at
            .and_then(|it| it.duration_since(SystemTime::now()).ok());
        let expires = match left.map(|it| it.as_secs().div_ceil(60)) {
            None => "expired".to_owned(),
            Some(minutes @ ..120) => format!("in {minutes}m"),
            Some(minutes) => format!("in {}h", minutes.div_ceil(60)),
        };
        rows.push(
            [token.id, token.role, expires, token.used_by, token.issuer].map(|it| or_dash(&it)),
        );
    }
    output::print(aligned(&rows).trim_end(), Some(all.into()));
    Ok(())
}

/// Revokes a token, which is given by its id or in a form that `join` accepts.
pub(crate) async fn revoke_token(folder: &Path, token: &str) -> Result<(), Failure> {
    let id = token_id(token)?;
    let revoked = with_tokens(folder, |it| async move { it.revoke(id).await }).await?;
    say!("the token {} was revoked", OneLine(&revoked.id));
    if !revoked.used_by.is_empty() {
        say!(
            "{} has joined with it before; only `member rm` removes that peer",
            OneLine(&revoked.used_by)
        );
    }
    Ok(())
}

/// Creates a token, and returns its text with the relays that a peer behind NAT needs to join.
async fn create_token(
    folder: &Path,
    cluster: &ClusterAdminClient,
    token: NewToken,
) -> Result<String, Failure> {
    let relays = Relays::open(folder)?;
    let created = cluster.create_token(token).await?;
    Ok(created.token.parse::<Token>()?.text_with(&relays)?)
}

fn token_id(argument: &str) -> Result<String, String> {
    if argument.bytes().all(|it| it.is_ascii_hexdigit()) {
        return Ok(argument.to_owned());
    }
    let key = Token::from_argument(argument)?.secret.public();
    Ok(id_of(&key.to_string()).to_owned())
}

async fn with_tokens<T, F: Future<Output = Result<T, Status>>>(
    folder: &Path,
    call: impl FnOnce(TokensClient) -> F,
) -> Result<T, Failure> {
    let admin = Admin::current(folder).await?;
    // The folder may not know the leader, and may list nodes that are down.
    let members = admin.cluster().await?.list().await?.members;
    let known = members
        .iter()
        .filter_map(|it| Some((it, admin.channels.get(&it.id)?)));
    let best = known.max_by_key(|(it, _)| {
        (
            it.status == MemberStatus::Leader,
            it.reachable == MemberReachability::Reachable,
        )
    });
    let (_, channel) = best.ok_or("the folder knows no member: run `member ls` first")?;
    let done = call(TokensClient::new(channel.clone())).await;
    admin.close().await;
    Ok(done?)
}

/// Tells a node without data who the members are. The file of the first node lists none of them.
/// Most nodes do not need this, so the change that follows reports the errors.
async fn introduce(admin: &Admin, cluster: &ClusterAdminClient, id: u64) {
    if let (Ok(node), Ok(list)) = (admin.control(id), cluster.list().await) {
        let members = list
            .members
            .iter()
            .filter(|it| it.status != MemberStatus::Joined);
        let _ = node
            .introduce(
                members
                    .map(|it| (it.id, member_info(it).to_string()))
                    .collect(),
            )
            .await;
    }
}

/// Returns a line of advice for each machine that was lost with a node, and that the node has not restored.
pub(super) async fn lost_with(admin: &Admin, id: u64, is_running: bool) -> String {
    let known = admin.machines(None).await.unwrap_or_default();
    let kept = known.iter().filter(|it| it.fate == Fate::Kept);
    let mut present = BTreeSet::from_iter(kept.map(|it| it.vm.uuid.clone()));
    if let Some(node) = admin.channels.get(&id).filter(|_| is_running) {
        let node = VmsClient::new(node.clone()).with(admin.patience().await);
        present.extend(
            inventory::machines(&node)
                .await
                .into_iter()
                .map(|it| it.uuid),
        );
    }
    let lost = known
        .iter()
        .filter(|it| it.node == id && !present.contains(&it.vm.uuid));
    lost.map(|it| {
        format!(
            "\n{0} is lost: `blixard vm recreate {0}` creates it again; add `--backup FILE` to restore its disks",
            OneLine(&it.vm.name)
        )
    })
    .collect()
}

const UNDO_REPLACE: &str =
    "\nif the old data folder still exists, start the node with it, and repeat this command";

fn next_step(id: &str, token: &str, role: PeerRole) -> String {
    let mut text = format!(
        "The token is a secret and works once. Its id is {id}. On the new machine:\n  blixard node join {token} FOLDER"
    );
    // `node install` refuses the token of a client.
    if role == PeerRole::Node {
        text += &format!(
            "\nOr, if the machine has the Debian package:\n  blixard node install --join {token}"
        );
    }
    text
}

/// Changes the cluster, and updates the list of members in the folder.
pub(super) async fn change(
    folder: &Path,
    change: impl AsyncFnOnce(&Admin, &ClusterAdminClient) -> Result<String, Failure>,
) -> Result<String, Failure> {
    let admin = Admin::current(folder).await?;
    let cluster = admin.cluster().await?;
    let done = change(&admin, &cluster).await;
    // The change may have removed the member that was asked.
    if done.is_ok()
        && let Ok(cluster) = admin.cluster().await
        && let Ok(list) = cluster.list().await
    {
        admin.save(folder, &list).await?;
    }
    admin.close().await;
    done
}

fn table(list: &ListResponse, drained: &[u64], listed: &InFiles) -> String {
    let mut rows =
        vec![["id", "role", "reachable", "iroh", "grpc", "data folder", ""].map(str::to_owned)];
    for member in &list.members {
        rows.push([
            member.id.to_string(),
            status(member.status).to_owned(),
            reachable(member.reachable).to_owned(),
            or_dash(&member.iroh),
            or_dash(&member.grpc),
            or_dash(&member.store),
            if drained.contains(&member.id) {
                "in maintenance"
            } else {
                ""
            }
            .to_owned(),
        ]);
    }
    let mut text = aligned(&rows);
    if !list.clients.is_empty() {
        let mut rows = vec![["client", "role", "key"].map(str::to_owned)];
        for client in &list.clients {
            let name = OneLine(&client.name).to_string();
            rows.push([name, role(client.role).to_owned(), client.key.clone()]);
        }
        text += &format!("\n{}", aligned(&rows));
    }
    if !listed.is_empty() {
        let mut rows = vec![["in the file of roles", "role", "key", "on nodes"].map(str::to_owned)];
        for (it, nodes) in listed {
            let nodes = Vec::from_iter(nodes.iter().map(u64::to_string)).join(",");
            rows.push(
                [it.name.clone(), it.roles.join(","), it.key.clone(), nodes].map(|it| or_dash(&it)),
            );
        }
        text += &format!("\n{}", aligned(&rows));
    }
    text
}

fn or_dash(text: &str) -> String {
    match text {
        "" => "-".to_owned(),
        text => OneLine(text).to_string(),
    }
}

/// Aligns the columns of a table.
fn aligned<const N: usize>(rows: &[[String; N]]) -> String {
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate() {
            let width = rows.iter().map(|row| row[column].len()).max();
            let _ = write!(line, "{cell:<0$}  ", width.unwrap_or_default());
        }
        text += line.trim_end();
        text.push('\n');
    }
    text
}

fn to_json(list: &ListResponse, drained: &[u64], listed: &InFiles) -> String {
    let members = list.members.iter().map(|it| {
        format!(
            r#"{{"id":{},"role":"{}","reachable":"{}","key":{},"iroh":{},"grpc":{},"store":{},"maintenance":{}}}"#,
            it.id,
            status(it.status),
            reachable(it.reachable),
            quoted(&it.key),
            quoted(&it.iroh),
            quoted(&it.grpc),
            quoted(&it.store),
 drained.contains(&it.id)
        )
    });
    let clients = list.clients.iter().map(|it| {
        let (name, key) = (quoted(&it.name), quoted(&it.key));
        format!(
            r#"{{"name":{name},"role":"{}","key":{key}}}"#,
            role(it.role)
        )
    });
    let listed = json!(Vec::from_iter(listed.iter().map(
        |(it, nodes)| json!({ "name": it.name, "roles": it.roles, "key": it.key, "nodes": nodes })
    )));
    let members: Vec<String> = members.collect();
    let clients: Vec<String> = clients.collect();
    let leader = list
        .leader
        .map_or_else(|| "null".to_owned(), |id| id.to_string());
    format!(
        "{{\"leader\":{leader},\"members\":[{}],\"clients\":[{}],\"inFiles\":{listed}}}\n",
        members.join(","),
        clients.join(",")
    )
}

const fn status(status: MemberStatus) -> &'static str {
    match status {
        MemberStatus::Leader => "leader",
        MemberStatus::Voter => "voter",
        MemberStatus::Learner => "learner",
        MemberStatus::Joined => "joined",
        MemberStatus::Unspecified | MemberStatus::Other(_) => "unknown",
    }
}

const fn reachable(reachable: MemberReachability) -> &'static str {
    match reachable {
        MemberReachability::Reachable => "yes",
        MemberReachability::Suspect => "suspect",
        MemberReachability::Unreachable => "no",
        MemberReachability::Unspecified | MemberReachability::Other(_) => "unknown",
    }
}

const fn role(role: PeerRole) -> &'static str {
    match role {
        PeerRole::Node => "node",
        PeerRole::Viewer => "viewer",
        PeerRole::Operator => "operator",
        PeerRole::Admin => "admin",
        PeerRole::Unspecified | PeerRole::Other(_) => "unknown",
    }
}

/// Parses a duration such as `30s`, `15m`, `1h` or `7d`.
///
/// # Errors
///
/// Returns an error with the allowed units.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let parsed = blixard_rpc::internal::parse_duration(text);
    parsed.ok_or_else(|| "allowed are durations such as 30s, 15m, 1h or 7d".to_owned())
}

#[cfg(test)]
mod tests {
    use blixard_services::cluster::{Client, Member};

    use super::*;

    #[test]
    fn the_list_is_printed_as_a_table_and_as_json() {
        let member = |id, status| Member {
            id,
            status,
            reachable: MemberReachability::Reachable,
            iroh: "10.0.0.1:7000".to_owned(),
            ..Member::default()
        };
        let list = ListResponse {
            leader: Some(1),
            members: vec![
                member(1, MemberStatus::Leader),
                member(12, MemberStatus::Joined),
            ],
            clients: vec![Client {
                name: "a\"\n".to_owned(),
                role: PeerRole::Viewer,
                key: "07".to_owned(),
            }],
        };
        assert_eq!(
            table(&list, &[], &InFiles::new()),
            "id  role    reachable  iroh           grpc  data folder\n\
             1   leader  yes        10.0.0.1:7000  -     -\n\
             12  joined  yes        10.0.0.1:7000  -     -\n\
             \n\
             client  role    key\n\
             a\"\\n    viewer  07\n"
        );
        let json = to_json(&list, &[], &InFiles::new());
        assert!(
            json.starts_with(
                r#"{"leader":1,"members":[{"id":1,"role":"leader","reachable":"yes","key":"","#
            ),
            "{json}"
        );
        assert!(
            json.ends_with(
                "\"clients\":[{\"name\":\"a\\\"\\u000A\",\"role\":\"viewer\",\"key\":\"07\"}],\"inFiles\":[]}\n"
            ),
            "{json}"
        );
    }

    #[test]
    fn durations_are_parsed() {
        for text in ["90m", "1h30m", "1.5h", "5400"] {
            assert_eq!(duration(text), Ok(Duration::from_secs(5400)));
        }
        assert_eq!(duration("7d"), Ok(Duration::from_secs(604_800)));
        for wrong in [
            "",
            "h",
            "-1h",
            "1ü",
            "99999999999999999999d",
            "9999999999999999999d",
        ] {
            duration(wrong).unwrap_err();
        }
    }
}
