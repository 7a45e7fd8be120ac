//! The nodes that build images.

use crate::world::check;
use expect_test::expect;

#[test]
fn one_node_builds_for_each_platform() {
    check(
        "node big memory=8g
         node small memory=2g
         node pi machine=aarch64 memory=906m
         node tiny machine=armv6l memory=430m
         build web:1
         build web:1 linux/arm64
         build web:1 linux/arm/v6
         build web:1 linux/riscv64
         build web:1 on=tiny
         build web:1 on=small linux/arm64
         build web:1 on=small linux/arm64 linux/amd64
         build web:1 on=nowhere",
        expect![[r#"
            linux/amd64 on big
            linux/arm64/v8 on pi
            the image is not built for linux/arm/v6: tiny may have too little memory to build images: choose a node with --build-on
            --
            linux/arm64/v8 on pi
            --
            linux/arm/v6 on pi (emulated)
            --
            no active node has the platform linux/riscv64: build on another one with --build-on NODE, if it can emulate this platform
            --
            linux/arm/v6 on tiny
            --
            linux/arm64 on small (emulated)
            --
            a node can build for one platform only: omit --build-on, or give one --platform
            --
            no such node: nowhere (`skep node ls` lists them)
        "#]],
    );
}

#[test]
fn the_least_busy_node_builds_unless_another_one_has_a_cache() {
    check(
        "node a
         node b
         images a web:1
         images b web:1
         service web replicas=1
         plan
         build other:1
         images a web:1 other:1
         build other:1
         drain a
         build other:1
         down b
         build other:1
         build other:1 on=b",
        expect![[r#"
            web.1 on a new
            --
            linux/amd64 on b
            --
            linux/amd64 on a
            --
            linux/amd64 on b
            --
            no node can build images: `skep node ls` shows which nodes are ready and active
            --
            b is down: choose another node, or omit --build-on
        "#]],
    );
}
