//! `paxosd deploy-steps`: decides on the steps of `deploy-paxos-k8s.sh`, and sends them to that
//! script through its standard output.

use std::time::Duration;

use paxosd_kubernetes::script::{Options, run};

use crate::args::kubernetes::DeployStepsArgs;
use crate::output::exit::{Exit, Failure};

/// Runs one deployment. If the script ends first, it has printed why, so this prints nothing.
pub(crate) async fn deploy_steps(args: DeployStepsArgs) -> Result<(), Failure> {
    let options = Options {
        namespace: args.namespace,
        overlay: args.overlay,
        is_overlay_named: args.overlay_named,
        timeout: Duration::from_secs(args.timeout),
        is_at_once: args.at_once,
        overwrites: args.overwrite,
        is_dry_run: args.dry_run,
        installs_controller: !args.no_controller,
        lost: args.without,
        removable: args.remove,
    };
    run(&options).await.map_err(|_| Failure::new(Exit::Error, ""))
}
