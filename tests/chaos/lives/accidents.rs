//! What happens to the boards. Their disks are folders of this machine, so the test can read and
//! replace them while a host is off.

use super::ledger::COMPOSE;
use super::owner::Admission;
use super::steps::DiskFault;
use super::view::board_named;
use super::{Life, Played};
use anyhow::ensure;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;
use tests::cluster::text;
use tests::hosts::{Daemon, Signal, run};

/// In the folder of a host, these have all its files. `data` is the disk with the bind mounts.
const CARD: &str = "booted disk docker data";
/// While the disk `data` is missing, it is in this folder.
pub(super) const UNMOUNTED: &str = "unmounted";
const COMPOSE_CONTAINER: &str = "shop-db-1";
const OUTAGE: Duration = Duration::from_secs(5);
/// This is long enough for an automatic failover.
const HANG: Duration = Duration::from_secs(90);
/// Within this time, a database has reported its last row, or an agent a new container.
const REPORT_DELAY: Duration = Duration::from_secs(1);

impl Life<'_> {
    pub(super) fn compose_up(&mut self, board: usize) -> Played {
        let host = self.lab.host(board);
        ensure!(host.is_on(), "the board is off");
        self.manager()?;

        let is_idle = host.docker(&["ps", "-q"]).stdout.is_empty();
        let has_services = !self.query(&["service", "ls"]).is_empty();
        ensure!(
            is_idle && !has_services,
            "skep cannot keep Docker from starting a second writer"
        );

        eprintln!("docker compose up -d    # on rasp{board}");
        let script = format!(
            "docker rm -f {COMPOSE_CONTAINER}
             docker run -d --name {COMPOSE_CONTAINER} -e STACK={COMPOSE} \
             -l com.docker.compose.project=shop -l com.docker.compose.service=db \
             -v {}:/data -v {}:/journal db:1",
            self.file.rows, self.ledger.journal
        );
        host.shell(&script).ok();
        sleep(REPORT_DELAY);
        Ok(())
    }

    pub(super) fn empty_volume(&mut self, board: usize) -> Played {
        self.manager()?;
        self.check_rows();

        // A database that creates files during `rm -r` would leave a part of itself behind.
        eprintln!("rm -r {}/*    # on rasp{board}", self.file.rows);
        let directory = directory_of(self.file.rows);
        self.change_disks(
            board,
            &format!("mkdir trash; mv {directory}/* trash || true"),
        );
        sleep(REPORT_DELAY);

        self.excuse_what_is_gone();
        self.change_disks(board, "rm -r trash");
        Ok(())
    }

    /// The database crashes first, so that no running container has its volume.
    pub(super) fn prune(&mut self, board: usize) -> Played {
        let host = self.lab.host(board);
        ensure!(host.is_on(), "the board is off");
        self.manager()?;

        let script = "docker ps -q -f label=skep.service.name | xargs -r docker kill || true; \
                      docker system prune --volumes -f";
        eprintln!("{script}    # on rasp{board}");
        host.shell(script).ok();

        self.check_rows();
        Ok(())
    }

    pub(super) fn hang_engine(&self, board: usize) -> Played {
        let host = self.lab.host(board);
        ensure!(host.is_on(), "the board is off");

        eprintln!("# the engine of rasp{board} hangs for {HANG:?}");
        host.freeze_engine();
        sleep(HANG);
        host.thaw_engine();
        Ok(())
    }

    /// A card leaves its board for that, so each board is off for a moment.
    pub(super) fn save_images(&mut self) {
        eprintln!("# the owner makes images of the cards of all running boards");
        for host in self.running_hosts() {
            let board = host.index();
            self.lab.power_off(board);
            self.change_disks(
                board,
                &format!("rm -rf image; mkdir image; cp -a {CARD} image"),
            );
            self.power_on(board);
        }
        self.wait_for_view();
    }

    pub(super) fn start_old_image(&mut self, board: usize) -> Played {
        ensure!(self.has_folder(board, "image"), "its card has no image");
        self.destroy_card(board)?;

        eprintln!("# rasp{board} starts from the old image");
        self.change_disks(board, "cp -a image/* .");
        self.power_on(board);
        Ok(())
    }

    pub(super) fn start_new_card(&mut self, board: usize) -> Played {
        self.destroy_card(board)?;

        eprintln!("# rasp{board} gets a new card");
        self.power_on(board);
        self.lab.host(board).load_image(&self.image);

        self.outsiders.entry(board).or_insert(Admission::Rejoin);
        self.wait_for_view();
        self.admit_outsiders();
        Ok(())
    }

    pub(super) fn break_disk(&mut self, board: usize, fault: DiskFault) -> Played {
        ensure!(
            fault == DiskFault::Missing,
            "the hosts share one file system"
        );
        ensure!(!self.has_folder(board, UNMOUNTED), "it is missing already");

        eprintln!("# rasp{board} starts without the disk at /var/lib/data");
        self.power_off(board);
        self.change_disks(board, &format!("mkdir {UNMOUNTED}; mv data {UNMOUNTED}"));
        self.power_on(board);
        Ok(())
    }

    pub(super) fn unplug(&self, board: usize) {
        eprintln!("# rasp{board} is unplugged");
        self.power_off(board);
    }

    pub(super) fn shut_down(&self, board: usize) -> Played {
        ensure!(self.lab.host(board).is_on(), "the board is off");

        eprintln!("# rasp{board} is shut down");
        self.lab.shut_down(board);
        Ok(())
    }

    pub(super) fn toggle_cable(&mut self, board: usize) {
        if self.pulled_cables.remove(&board) {
            eprintln!("# the cable of rasp{board} is plugged in");
            self.lab.heal(board);
        } else if self.lab.host(board).is_on() {
            eprintln!("# the cable of rasp{board} is pulled");
            self.pulled_cables.insert(board);
            self.lab.cut(board);
        }
    }

    pub(super) fn black_out(&mut self, survivors: impl IntoIterator<Item = usize>) {
        eprintln!("# a blackout");
        self.boards.iter().for_each(|it| self.power_off(*it));
        sleep(OUTAGE);

        for board in survivors {
            eprintln!("# rasp{board} boots");
            self.power_on(board);
        }
    }

    pub(super) fn disturb(&mut self, board: usize) -> Played {
        let host = self.lab.host(board);
        ensure!(host.is_on(), "the board is off");

        match self.random.below(3) {
            0 => {
                eprintln!("# the daemon of rasp{board} is killed, and starts again");
                host.kill_daemon(Signal::SIGKILL);
                host.start_daemon(Daemon::Full);
            }
            1 => {
                eprintln!("# the engine of rasp{board} restarts");
                host.kill_engine(Signal::SIGTERM);
                host.start_engine();
            }
            _ => {
                eprintln!("# the switch drops the packets of rasp{board} for {OUTAGE:?}");
                self.lab.pause_link(board, OUTAGE);
            }
        }
        Ok(())
    }

    pub(super) fn heal(&mut self) {
        eprintln!("# all is plugged in, and Docker Compose is down");
        for board in std::mem::take(&mut self.pulled_cables) {
            self.lab.heal(board);
        }

        for board in self.boards.clone() {
            if self.has_folder(board, UNMOUNTED) {
                self.mount_disk(board);
            }
            self.power_on(board);

            let host = self.lab.host(board);
            host.docker(&["rm", "-f", COMPOSE_CONTAINER]);
        }
    }

    /// Returns the folder of this machine that has the disks of a board.
    pub(super) fn folder(&self, board: usize) -> String {
        format!("{}/rasp{board}", self.lab.folder().display())
    }

    /// The disk hides what was written to its mount point meanwhile, which counts as destroyed.
    fn mount_disk(&mut self, board: usize) {
        self.refresh_view();
        self.power_off(board);

        let hidden = self.change_disks(board, "ls -A data");
        self.change_disks(
            board,
            &format!("rm -r data; mv {UNMOUNTED}/data .; rmdir {UNMOUNTED}"),
        );
        if !hidden.is_empty() {
            eprintln!("# the disk of rasp{board} hides {hidden:?}");
            self.excuse_what_is_gone();
        }
    }

    fn destroy_card(&mut self, board: usize) -> Played {
        self.manager()?;
        ensure!(
            self.has_quorum_without(board),
            "the other managers have no quorum"
        );
        self.check_rows();

        self.unplug(board);
        self.change_disks(board, &format!("rm -rf {CARD} {UNMOUNTED}"));
        self.excuse_what_is_gone();
        sleep(OUTAGE);
        Ok(())
    }

    fn has_quorum_without(&self, board: usize) -> bool {
        let nodes = self.view.nodes.iter();
        let managers = nodes.filter(|it| it["ManagerStatus"] != "");
        let others = managers
            .clone()
            .filter(|it| matches!(text(it, "ManagerStatus"), "Leader" | "Reachable"))
            .filter_map(|it| board_named(text(it, "Hostname")))
            .filter(|it| *it != board && self.lab.host(*it).is_on())
            .filter(|it| !self.pulled_cables.contains(it));
        2 * others.count() > managers.count()
    }

    fn power_off(&self, board: usize) {
        if self.lab.host(board).is_on() {
            self.lab.power_off(board);
        }
    }

    /// A host always boots with its cable plugged in.
    fn power_on(&mut self, board: usize) {
        if !self.lab.host(board).is_on() {
            self.pulled_cables.remove(&board);
            self.lab.power_on(board);
        }
    }

    fn has_folder(&self, board: usize, name: &str) -> bool {
        Path::new(&self.folder(board)).join(name).exists()
    }

    /// Runs a script in the folder of a board, and returns the lines of its output.
    fn change_disks(&self, board: usize, script: &str) -> Vec<String> {
        run(&["env", "--chdir", &self.folder(board), "sh", "-ec", script]).lines()
    }
}

/// Returns the directory of a volume or a bind mount, within the folder of a board.
pub(super) fn directory_of(volume: &str) -> String {
    match volume.strip_prefix("/var/lib/") {
        Some(path) => path.to_owned(),
        None => format!("docker/volumes/{volume}/_data"),
    }
}
