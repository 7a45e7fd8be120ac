# The keys that say where images come from.
services:
  pulled:
    image: rasp1:5000/app:stable
    platform: ${PLATFORM}
    environment: {LEVEL: "${LEVEL:-info}"}

  fresh:
    image: rasp1:5000/fresh:stable
    pull_policy: always
    profiles: [fresh]

  built:
    build:
      context: app
      dockerfile: Buildfile
      target: release
      args: {RELEASE: "${RELEASE:-1}"}
      labels: {com.example.built: "yes"}
      tags: [images-built:other]
      platforms: ["${PLATFORM}"]
      network: none
      no_cache: false
      pull: false
      secrets: [{source: build_token, target: token}]

  inline:
    build:
      context: app
      dockerfile_inline: |
        FROM app:1
        ENV INLINE=yes

secrets:
  build_token: {file: token.txt}
