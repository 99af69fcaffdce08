# A Sheaf cluster, from `sheaf generate kubernetes <flags>`.
# It needs three Secrets:
#   <name>-stores    ca.crt, and POD.crt and POD.key for each pod
#   <name>-operator  ca.crt, tls.crt and tls.key of an operator
#   <name>-backup    REPOSITORY, and the AWS_ variables of its bucket
---
# The names of the stores. They must find each other before they are ready.
apiVersion: v1
kind: Service
metadata: { name: "<name>-stores", namespace: "<namespace>" }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/instance: "<name>", app.kubernetes.io/name: sheaf }
  ports: [{ name: sheaf, port: 20160 }]
---
# Any store that is ready: the first contact of clients, and the console.
apiVersion: v1
kind: Service
metadata: { name: "<name>", namespace: "<namespace>" }
spec:
  selector: { app.kubernetes.io/instance: "<name>", app.kubernetes.io/name: sheaf }
  ports: [{ name: sheaf, port: 20160 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: "<name>", namespace: "<namespace>" }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/instance: "<name>", app.kubernetes.io/name: sheaf }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "<name>"
  namespace: "<namespace>"
  annotations: { sheaf/flags: "<flags>" }
spec:
  serviceName: "<name>-stores"
  replicas: <stores>
  # No store is ready without the others, so none may wait for the one before it.
  podManagementPolicy: Parallel
  # The controller would delete a pod while another one is down. The script of `sheaf generate rollout` asks the cluster first.
  # The null removes the defaults of a StatefulSet that has had the other strategy.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  minReadySeconds: 10
  selector:
    matchLabels: { app.kubernetes.io/instance: "<name>", app.kubernetes.io/name: sheaf }
  template:
    metadata:
      labels: { app.kubernetes.io/instance: "<name>", app.kubernetes.io/name: sheaf }
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Ninety seconds for preStop, and as many for the store.
      terminationGracePeriodSeconds: 180
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app.kubernetes.io/instance: "<name>", app.kubernetes.io/name: sheaf }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/instance: "<name>", app.kubernetes.io/name: sheaf }
      containers:
        - name: store
          image: "<image>"
          # Through links, a store sees the certificate that replaces its own in the Secret.
          command:
            - sh
            - -ec
            - |
              mkdir -p /tmp/certs
              ln -sf /etc/sheaf/certs/ca.crt /tmp/certs/ca.crt
              ln -sf "/etc/sheaf/certs/$POD.crt" /tmp/certs/tls.crt
              ln -sf "/etc/sheaf/certs/$POD.key" /tmp/certs/tls.key
              exec sheaf start --labels "${ZONE:+zone=$ZONE,}host=$NODE"
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: ZONE, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
            - { name: SHEAF_DATA_DIR, value: /var/lib/sheaf }
            - { name: SHEAF_LISTEN_ADDR, value: "[::]:20160" }
            - { name: SHEAF_ADVERTISE_ADDR, value: "$(POD).<name>-stores.<namespace>.svc:20160" }
            - { name: SHEAF_JOIN, value: "<join>" }
            - { name: SHEAF_STORE_CERTS, value: /tmp/certs }
            # For commands in the pod, which have the role store.
            - { name: SHEAF_CLUSTER, value: "$(SHEAF_ADVERTISE_ADDR)" }
            - { name: SHEAF_CERTS, value: /tmp/certs }
          ports: [{ name: sheaf, containerPort: 20160 }]
          readinessProbe: { httpGet: { path: /readyz, port: sheaf }, periodSeconds: 5, timeoutSeconds: 5 }
          livenessProbe: { httpGet: { path: /livez, port: sheaf }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 }
          # An eviction waits while a region needs this store. That is only a delay: no hook can refuse.
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -ec
                  - sheaf store ok-to-stop "$(sheaf status --local --no-header --columns store)" --wait --timeout 90s
          resources:
            requests: { cpu: "2", memory: <memory> }
            limits: { memory: <memory> }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: data, mountPath: /var/lib/sheaf }
            - { name: certs, mountPath: /etc/sheaf/certs, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # Sheaf refuses a key that everybody can read.
        - { name: certs, secret: { secretName: "<name>-stores", defaultMode: 0440 } }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: <disk> } }
---
# Initialises the cluster. Repeated, it changes nothing.
apiVersion: batch/v1
kind: Job
metadata: { name: "<name>-init", namespace: "<namespace>" }
spec:
  backoffLimit: 100
  # A Job cannot be changed, so it must be gone when these manifests are applied with another image.
  ttlSecondsAfterFinished: 60
  template:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      automountServiceAccountToken: false
      enableServiceLinks: false
      restartPolicy: OnFailure
      containers:
        - name: init
          image: "<image>"
          command:
            - sh
            - -ec
            - |
              sheaf init --keys <keys> --wait-for 3
              # Arms the alert SheafBackupOverdue, also for a CronJob that never starts. 5 means that the cluster has an age.
              sheaf setting set backup_max_age 26h --expect never --yes || [ $? = 5 ]
          env:
            - { name: SHEAF_CLUSTER, value: "<join>" }
            - { name: SHEAF_CERTS, value: /etc/sheaf/certs }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: certs, mountPath: /etc/sheaf/certs, readOnly: true }]
      volumes: [{ name: certs, secret: { secretName: "<name>-operator", defaultMode: 0440 } }]
---
# Makes a backup, reads it back, and prunes old ones. A failed backup is resumed, and no backup is pruned after it.
apiVersion: batch/v1
kind: CronJob
metadata: { name: "<name>-backup", namespace: "<namespace>" }
spec:
  schedule: "17 1 * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 43200
  jobTemplate:
    spec:
      # A stuck pod would block all later runs.
      activeDeadlineSeconds: 72000
      template:
        spec:
          securityContext:
            runAsNonRoot: true
            runAsUser: 999
            runAsGroup: 999
            fsGroup: 999
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          serviceAccountName: "<account>"
          automountServiceAccountToken: false
          enableServiceLinks: false
          restartPolicy: OnFailure
          containers:
            - name: backup
              image: "<image>"
              command:
                - sh
                - -ec
                - |
                  if [ -e /etc/sheaf/backup/key ]; then export SHEAF_BACKUP_KEY_FILE=/etc/sheaf/backup/key; fi
                  if [ -e /etc/sheaf/backup/ca.crt ]; then export AWS_CA_BUNDLE=/etc/sheaf/backup/ca.crt; fi
                  sheaf backup create "$REPOSITORY" --verify
                  # A failed pruning is no reason for another backup.
                  sheaf backup prune "$REPOSITORY" --keep-last 7 --keep-within 30d --yes || true
              envFrom: [{ secretRef: { name: "<name>-backup" } }]
              env:
                - { name: SHEAF_CLUSTER, value: "<join>" }
                - { name: SHEAF_CERTS, value: /etc/sheaf/certs }
                - { name: SHEAF_INSTANCE_ROLE, value: "true" } # the role of <account>
              securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
              volumeMounts:
                - { name: certs, mountPath: /etc/sheaf/certs, readOnly: true }
                - { name: files, mountPath: /etc/sheaf/backup, readOnly: true }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - { name: files, secret: { secretName: "<name>-backup", defaultMode: 0440 } }
            - { name: certs, secret: { secretName: "<name>-operator", defaultMode: 0440 } }
            - { name: tmp, emptyDir: {} }
