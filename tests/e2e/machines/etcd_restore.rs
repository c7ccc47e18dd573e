//! Members start from what etcd's own tools have restored.

use std::path::Path;

use serde_json::json;

use super::etcd_flags::shell;
use super::logins::{must, start};
use super::member::Member;
use super::site::Site;

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_history_moves_to_etcd_and_back_and_is_imported_once() {
    let mut site = Site::new();
    let [mut a, mut b] = start(&mut site, "");
    a.put(&site);
    must(&a.serving(&site), "kv/deleterange", &json!({ "key": "YQ==" }));
    a.put(&site);
    let watch =
        json!({ "create_request": { "key": "YQ==", "start_revision": 2, "prev_kv": true } });
    let events = a.serving(&site).watch(&watch, 3);
    save_and_restore(&mut site, [&a, &b]);
    for member in [&a, &b] {
        member.start_program(&mut site, Path::new("etcd"), "");
    }
    assert_eq!(a.serving(&site).watch(&watch, 3), events);

    save_and_restore(&mut site, [&a, &b]);
    let files = "cksum m1.etcd/member/*/*";
    let before = shell(&site, files);
    for member in [&mut a, &mut b] {
        // etcd's guide starts them without the list.
        member.flags.truncate(member.flags.find("--initial").unwrap());
        member.start(&mut site, "");
    }
    assert_eq!(b.serving(&site).watch(&watch, 3), events);
    assert!(site.log("m1").contains("fencing tokens can repeat"));
    b.put(&site);
    site.kill("m1");
    a.start(&mut site, "");
    assert_eq!(
        must(&a.serving(&site), "kv/range", &json!({ "key": "YQ==" }))["kvs"][0]["mod_revision"],
        "5"
    );
    assert_eq!(shell(&site, files), before);

    site.kill("m1");
    shell(&site, "touch -d tomorrow m1.etcd/member/snap/db");
    a.start(&mut site, "");
    site.wait("it asks which data counts", || site.log("m1").contains("does not fit the restore"));
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn members_from_different_snapshots_form_no_cluster() {
    let mut site = Site::new();
    let [a, b] = &start(&mut site, "");
    a.put(&site);
    save(&site, a, "early.db");
    a.put(&site);
    save_and_restore(&mut site, [a, b]);
    shell(&site, "rm -r m2.etcd; etcdctl snapshot restore saved.db --data-dir m2.etcd");
    b.start(&mut site, "");
    site.wait("it forms no cluster alone", || site.log("m2").contains("had other members"));
    restore(&site, b, "early.db");
    a.start(&mut site, "");
    b.start(&mut site, "");
    site.wait("the log says why", || site.log("m1").contains("restored from another backup"));
    assert_eq!([a, b].map(|it| it.status_of("/health")), [Some(503); 2]);
}

fn save_and_restore(site: &mut Site, members: [&Member; 2]) {
    save(site, members[0], "saved.db");
    for member in members {
        site.kill(&member.name);
        restore(site, member, "saved.db");
    }
}

pub(super) fn save(site: &Site, member: &Member, file: &str) {
    shell(site, &format!("etcdctl --endpoints 127.0.0.1:{} snapshot save {file}", member.port));
}

pub(super) fn restore(site: &Site, Member { name, flags, .. }: &Member, file: &str) {
    let initial = &flags[flags.find("--initial").unwrap()..];
    shell(
        site,
        &format!("rm -r {name}.etcd; etcdctl snapshot restore {file} --name {name} {initial}"),
    );
}
