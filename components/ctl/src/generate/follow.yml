---
# <purpose> Two pods at once, as during an update, do no harm.
apiVersion: apps/v1
kind: Deployment
metadata: { name: "<name>-<role>", namespace: "<namespace>" }
spec:
  replicas: 1
  selector: { matchLabels: { app.kubernetes.io/name: sheaf-<role>, app.kubernetes.io/instance: "<name>" } }
  template:
    metadata: { labels: { app.kubernetes.io/name: sheaf-<role>, app.kubernetes.io/instance: "<name>" } }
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
      containers:
        - name: follow
          image: "<image>"
          command:
            - sh
            - -ec
            - |
              if [ -e /etc/sheaf/backup/key ]; then export SHEAF_BACKUP_KEY_FILE=/etc/sheaf/backup/key; fi
              if [ -e /etc/sheaf/backup/ca.crt ]; then export AWS_CA_BUNDLE=/etc/sheaf/backup/ca.crt; fi
              exec sheaf backup <command>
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
