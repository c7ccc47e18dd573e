//! The steps that `paxosd init --restore` prints for the operator.

use std::path::Path;

use paxosd_config::MachineConfig;

use super::SYSTEMCTL_ENABLE_COMMAND;
use crate::output::shell_quoted;

/// Returns the commands that restore `machines` with their folders in `dir`. Each heading says
/// where its commands run.
pub(super) fn restore_instructions(dir: &Path, machines: &[MachineConfig]) -> String {
    let mut lines = vec![
        format!(
            "{} has today's files. With them, no machine forms an empty cluster.",
            dir.display()
        ),
        "Below, BACKUP is the name of your backup, a file in this directory.".to_owned(),
        "\n1. Copy the files. Only the first machine reads the backup.".to_owned(),
        "On this machine:".to_owned(),
    ];
    for (position, MachineConfig { name, host, .. }) in machines.iter().enumerate() {
        let backup = if position == 0 { " BACKUP" } else { "" };
        let target = if host.contains(':') { format!("'[{host}]:'") } else { format!("{host}:") };
        lines.push(format!("  scp -r {}{backup} {target}", shell_quoted(&dir.join(name))));
    }
    lines.push("\n2. Stop paxosd, move its data aside, install the files, and restore.".to_owned());
    for MachineConfig { name, host, .. } in machines {
        let restore = format!("paxosd restore BACKUP --install {name}");
        lines.push(format!("On {host}:\n  sudo {restore}"));
    }
    lines.push(
        "\n3. Start the machines when ALL are ready, and then any archiver. A cluster that\nstill \
         runs would take the empty machines back."
            .to_owned(),
    );
    let enable = SYSTEMCTL_ENABLE_COMMAND.join(" ");
    for MachineConfig { name, host, .. } in machines {
        lines.push(format!("On {host}:\n  {enable} paxosd@{name}"));
    }
    let env = shell_quoted(&dir.join("admin/env"));
    lines.push(format!("\n4. Check the cluster.\nOn this machine:\n  . {env}\n  paxosd status"));
    lines.join("\n")
}
