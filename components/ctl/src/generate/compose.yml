# A Sheaf cluster on one machine, from `sheaf generate compose`. It needs Docker 26 or later.
#   docker compose up --detach
#   docker compose run --rm sheaf status
name: "<name>"

# A new volume takes the owner of its directory in the image, so each one that is written lies at /var/lib/sheaf.
x-container: &container
  image: "<image>"
  user: "999"
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-store: &store
  <<: *container
  command: [start]
  restart: unless-stopped
  stop_grace_period: 90s
  ulimits: { nofile: 65536 }
  depends_on: { certs: { condition: service_completed_successfully } }
  healthcheck: { test: [CMD, sheaf, status, --local], interval: 10s }

x-store-environment: &store-environment
  SHEAF_DATA_DIR: /var/lib/sheaf
  SHEAF_LISTEN_ADDR: "[::]:20160"
  SHEAF_JOIN: <join>
  SHEAF_STORE_CERTS: /etc/sheaf/certs
  SHEAF_CLUSTER: 127.0.0.1:20160
  SHEAF_CERTS: /etc/sheaf/certs
  # The containers have different names, and would count as different machines.
  SHEAF_LABELS: host=compose
  # A change would restart all stores at once, so this does not follow their number. Raise it if you keep more than three.
  SHEAF_STORES_PER_MACHINE: "3"

x-operator: &operator
  <<: *container
  environment: { SHEAF_CLUSTER: "<join>", SHEAF_CERTS: /etc/sheaf/certs }
  depends_on: { certs: { condition: service_completed_successfully } }
  volumes:
    - { type: volume, source: certs, target: /etc/sheaf/certs, read_only: true, volume: { subpath: operator, nocopy: true } }
    - backups:/var/lib/sheaf

services:
  # Makes the certificates that are missing. Only this container sees the key of the CA.
  certs:
    <<: *container
    network_mode: none
    working_dir: /var/lib/sheaf
    volumes: ["certs:/var/lib/sheaf"]
    entrypoint:
      - sh
      - -ec
      - |
        [ -f ca.crt ] || sheaf cert ca --dir .
        [ -d operator ] || sheaf cert operator operator --dir .
        [ -d reader ] || sheaf cert reader reader --dir .
<each store>
        [ -d store-<number> ] || sheaf cert store store-<number> --hosts store-<number>,127.0.0.1 --dir .
<each store>
<each store>

  store-<number>:
    <<: *store
    environment: { <<: *store-environment, SHEAF_ADVERTISE_ADDR: "store-<number>:20160" }
    ports: ["127.0.0.1:<port>:20160"]
    volumes:
      - { type: volume, source: certs, target: /etc/sheaf/certs, read_only: true, volume: { subpath: store-<number>, nocopy: true } }
      - store-<number>:/var/lib/sheaf
<each store>

  # Initialises the cluster. Repeated, it changes nothing.
  init:
    <<: *operator
    command: [init, --keys, <keys>, --wait-for, "3"]
    restart: on-failure

  # Makes a backup each day, reads it back, and prunes old ones. A failed backup is resumed after half an hour.
  backup:
    <<: *operator
    depends_on: { init: { condition: service_completed_successfully } }
    restart: unless-stopped
    init: true
    entrypoint:
      - sh
      - -ec
      - |
        # Arms the alert SheafBackupOverdue. It is refused once the cluster has an age.
        sheaf setting set backup_max_age 26h --expect never --yes || true
        timeout 20h sheaf backup create /var/lib/sheaf/backups --verify || exec sleep 1800
        timeout 3h sheaf backup prune /var/lib/sheaf/backups --keep-last 7 --keep-within 30d --yes || true
        exec sleep 86400

  # The command line of the operator.
  sheaf:
    <<: *operator
    profiles: [commands]

volumes:
  certs: {}
  backups: {}
<each store>
  store-<number>: {}
<each store>
