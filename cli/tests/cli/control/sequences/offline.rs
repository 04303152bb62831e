//! Steps that need commands on the hosts themselves, and changes of the administrators.

use std::collections::BTreeSet;

use super::{
    super::site::{FIRST_KEY, cut, file_of, hide, path_of, set_address},
    Sequence, is_lost, text,
};

impl Sequence {
    /// Causes a loss that only an offline command repairs. The nodes catch up first, because a
    /// recovery may lose the latest writes. The later steps meet the half-finished repair.
    pub(super) async fn disaster(&mut self) {
        self.heal().await;
        self.follow_advice().await;
        self.check().await;
        let id = self.seed.within(1..4);
        match self.seed.below(7) {
            4 => self.lose_records(id).await,
            5 => self.lose_host().await,
            0 | 6 => self.recover(id).await,
            1 => self.restore(id).await,
            2 => self.change_addresses().await,
            _ => self.replace_administrator(id).await,
        }
    }

    /// Stops a node, and runs a command on its host.
    async fn offline(&mut self, id: u64, command: &str) -> Result<String, String> {
        self.site.stop(id).await;
        let line = format!("cd c/node-{id} && nsenter -n/run/netns/h{id} blixard node {command}");
        let (code, out, errors) = self.site.run(&line).await;
        println!("on host {id}: {command} -> {code}: {errors:.200}");
        if code == 0 { Ok(out) } else { Err(errors) }
    }

    async fn recover(&mut self, id: u64) {
        let command = "recover --force node.toml";
        let refusal = self.offline(id, command).await.unwrap_err();
        assert!(refusal.contains("majority"), "{refusal}");
        for other in (1..=3).filter(|it| *it != id) {
            if self.seed.below(2) == 0 {
                println!("fault: power {other}");
                self.site.power_off(other).await;
            }
            hide(other);
            self.model.abandoned.insert(other);
            self.faults.cut.insert(other);
            (self.faults.count, self.faults.latest) = (1, Some(other));
        }
        cut(id);
        self.offline(id, command).await.unwrap();
        self.site.up(id).await;
        self.site.ok("cp -r c/admin unaware").await;
        self.site
            .until("blixard member ls --allow-partial | grep leader")
            .await;
        if self.seed.below(3) > 0 {
            self.return_after_recovery(id).await;
        }
    }

    /// Brings back the other hosts with their old data. A client that still lists them must not write to them.
    async fn return_after_recovery(&mut self, survivor: u64) {
        self.heal().await;
        for number in 0..6 {
            let node = number % 3 + 1;
            if self
                .attempt(&format!("kv put new/{number} x -C unaware -n {node}"))
                .await
                .is_some()
                && number > 0
            {
                assert!(
                    self.attempt(&format!("kv get new/{number} -n {survivor}"))
                        .await
                        .is_some(),
                    "a write went to the old cluster"
                );
            }
            self.attempt("node status -C unaware")
                .await
                .inspect(|it| assert!(it.matches(" leader ").count() < 2, "two nodes lead: {it}"));
        }
    }

    /// Gives up the host of a machine. The first attempt to recreate the machine is killed.
    async fn lose_host(&mut self) {
        let Some(id) = self.model.listed.first().and_then(|it| it["node"].as_u64()) else {
            return;
        };
        println!("fault: power {id}");
        self.site.power_off(id).await;
        (self.faults.count, self.faults.latest) = (1, Some(id));
        self.site
            .until(&format!("blixard member lost {id} --yes"))
            .await;
        self.check().await;
        let option = ["--start", "--backup backup.tar"][self.seed.below(2) as usize];
        let command = self.recreate("a", id % 3 + 1, option).await;
        self.interrupt(&command).await;
        self.command(command).await;
    }

    /// Takes back a node with its machines after a recovery, as `node recover` advises.
    pub(super) async fn rejoin(&mut self, id: u64) {
        println!("rejoin {id}");
        self.site.stop(id).await;
        self.site
            .ok(&format!("rm -rf c/node-{id}/data/{{raft,revoked}}"))
            .await;
        self.site.up(id).await;
        self.site.until(&format!("blixard member add {id}")).await;
    }

    /// Gives a host a new disk with the machines of the latest backup.
    async fn restore(&mut self, id: u64) {
        let own = self
            .model
            .listed
            .iter()
            .filter(|it| it["node"] == id && !is_lost(it));
        let own = BTreeSet::from_iter(own.map(|it| text(it, "uuid").to_owned()));
        let command = "restore ../../backup.tar node.toml --machines-only --allow-partial";
        let refusal = self.offline(id, command).await.unwrap_err();
        assert!(refusal.contains("contains data"), "{refusal}");
        self.site.power_off(id).await;
        self.site.mount_empty(id).await;
        self.offline(id, command).await.unwrap();
        self.site.up(id).await;
        self.site
            .until(&format!(
                "blixard member replace {id} --yes && blixard vm ls"
            ))
            .await;
        self.faults.latest = Some(id);
        let listed = self.site.json(&format!("blixard vm ls -n {id}")).await;
        for vm in listed.as_array().unwrap().iter().filter(|it| !is_lost(it)) {
            let (name, uuid) = (text(vm, "name"), text(vm, "uuid"));
            assert!(!text(vm, "state").ends_with("RUNNING"), "{vm}");
            let is_elsewhere = self
                .model
                .listed
                .iter()
                .any(|it| it["name"] == name && it["node"] != id);
            // The file of a machine that has moved and was deleted since is gone.
            let is_gone = file_of(vm).is_some() && !self.site.path(&path_of(vm)).exists();
            if (is_elsewhere || is_gone) && !own.contains(uuid) {
                self.site
                    .ok(&format!("blixard vm delete {name} -n {id}"))
                    .await;
            } else if file_of(vm).is_none() {
                self.model.data.remove(uuid);
                self.model.add(vm, self.model.saved.get(name).copied());
            }
        }
    }

    async fn change_addresses(&mut self) {
        let hosts = "1=10.42.1.9 2=10.42.2.9 3=10.42.3.9";
        for id in 1..=3 {
            set_address(id, 9);
            self.offline(id, &format!("repair addresses node.toml {hosts}"))
                .await
                .unwrap();
        }
        self.heal().await;
        let said = self
            .site
            .ok(&format!("blixard node repair addresses c/admin {hosts}"))
            .await;
        for command in said.lines().filter(|it| it.starts_with("  blixard")) {
            if self.seed.below(2) == 0 {
                println!("{command}");
                self.site.until(command).await;
            } else {
                self.model.advice.push(command.to_owned());
            }
        }
    }

    async fn replace_administrator(&mut self, id: u64) {
        self.remove_administrator().await;
        self.add_administrator(id).await;
        let name = self.model.administrators.last().unwrap();
        self.site
            .ok(&format!("rm -r c/admin && mv {name} c/admin"))
            .await;
        self.site
            .until(&format!(
                "blixard member rm {FIRST_KEY} && blixard node status"
            ))
            .await;
    }

    pub(super) async fn add_administrator(&mut self, id: u64) {
        let said = self
            .offline(id, "repair admin node.toml ../../new")
            .await
            .unwrap();
        let name = said
            .split([' ', '.'])
            .find(|it| it.starts_with("repair-"))
            .unwrap();
        self.site.ok(&format!("mv new {name}")).await;
        self.site.up(id).await;
        self.attempt(&format!("member ls -C {name}")).await;
        self.model.administrators.push(name.to_owned());
    }

    /// Removes a spare administrator, or else tries to remove the only one.
    pub(super) async fn remove_administrator(&mut self) {
        let names = &self.model.administrators;
        if let Some(spare) = names.iter().find(|it| self.site.path(it).exists()).cloned() {
            if self.attempt(&format!("member rm {spare}")).await.is_some() {
                self.model.administrators.retain(|it| *it != spare);
            }
        } else {
            let command = format!(
                "member rm {}",
                names.first().map_or(FIRST_KEY, String::as_str)
            );
            assert_eq!(self.attempt(&command).await, None);
        }
    }
}
