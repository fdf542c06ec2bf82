# A Compose project with a named volume and a bind mount. It is started on the client, so the bind mount becomes a claim.
services:
  index:
    image: example.test/writer:1
    command: [index, version-1, /data]
    restart: always
    stop_grace_period: 5s
    volumes: ["words:/data"]
    expose: [8080]
    labels:
      traefik.http.routers.index.rule: Host(`index.walk.test`)
  editor:
    image: example.test/writer:1
    command: [editor, version-1, /data]
    restart: always
    stop_grace_period: 5s
    volumes: ["./files:/data"]
    expose: [8080]
    labels:
      traefik.http.routers.editor.rule: Host(`editor.walk.test`)
volumes:
  words:
