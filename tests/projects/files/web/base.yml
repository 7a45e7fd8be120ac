services:
  base:
    image: app:1
    environment: {FROM_BASE: "yes"}
    env_file:
      - main.env
      - {path: raw.env, format: raw}
      - {path: optional.env, required: false}
