services:
  included:
    image: app:1
    environment: {PART: "${PART}"}
