//! The versions of a stack, and the extensions that act during a deployment.

use tests::cluster::{boot, form, running, text};

const SHOP: &str = r#"
name: shop
services:
  web:
    image: box:1
    x-before-update: ${HOOK:-cat /page}
    depends_on: [db]
    configs: [page]
    deploy: {update_config: {monitor: 200ms}, rollback_config: {monitor: 200ms}}
  db: {image: "box:1", secrets: [password]}
  mail: {image: "box:1", profiles: [mail]}
configs:
  page: {content: "page ${PAGE:-one}"}
secrets:
  password: {x-generate: password}
"#;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_stack_is_migrated_before_its_update_and_rolled_back_as_a_whole() {
    let lab = boot("stack-versions", 1);
    form(&lab, 1);
    let host = lab.host(1);
    let shell = |script: &str| host.shell(script);
    let page = || shell("skep exec shop_web /testbox cat /page").ok();
    let password = || shell("skep exec shop_db /testbox cat /run/secrets/password").ok();
    let services = || shell("skep stack services --format {{.Name}} shop").lines();
    let task = || text(&running(host, "shop_web")[0], "ID").to_owned();
    host.write_file("/root/compose.yml", SHOP.as_bytes());
    assert_eq!(
        shell("skep stack plan >/dev/null; skep secret ls -q").ok(),
        ""
    );
    assert!(
        shell("skep stack config --skip-interpolation")
            .ok()
            .contains("page ${PAGE:-one}")
    );

    assert!(shell("skep stack deploy").ok().contains("| page one"));
    let first_task = task();
    let first_password = password();
    assert_eq!(first_password.len(), 32);
    assert!(
        !shell("skep stack deploy").ok().contains("before-update"),
        "nothing has changed"
    );
    let refusal = shell("PAGE=two HOOK='cat /absent' skep stack deploy").refused();
    assert!(
        refusal.contains("No such file") && refusal.contains("no task was replaced"),
        "{refusal}"
    );
    assert_eq!((task(), page()), (first_task, "page one".to_owned()));
    assert!(
        shell("PAGE=two skep stack deploy --profile mail")
            .ok()
            .contains("| page two")
    );
    assert_eq!(page(), "page two");
    assert_eq!(services(), ["shop_db", "shop_mail", "shop_web"]);

    shell("skep stack rollback shop").ok();
    assert_eq!(page(), "page one");
    assert_eq!(services(), ["shop_db", "shop_web"]);
    assert_eq!(
        shell("skep stack history --format '{{.Version}} {{.Changes}}' shop").lines(),
        [
            "3 rollback to version 1",
            "2 +shop_mail ~shop_web",
            "1 +shop_db +shop_web"
        ]
    );
    shell("skep service update -q --env-add A=1 shop_web; skep stack rollback shop").ok();
    assert_eq!(page(), "page one", "only the change by hand is undone");
    assert!(
        shell("skep stack rollback --to 9 shop")
            .refused()
            .contains("no such version")
    );

    shell("skep stack rm shop; skep stack deploy").ok();
    assert!(password() == first_password, "the password has changed");
    assert_eq!(
        shell("skep stack history --format {{.Version}} shop").ok(),
        "1"
    );
}
