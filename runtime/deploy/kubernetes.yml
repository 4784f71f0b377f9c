# Three replicas. See ../docs/operations/containers.md, also for the Secret named quorate.
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate
data:
  quorate.toml: |
    [node]
    data_dir = "/var/lib/quorate"

    [listen]
    client = "0.0.0.0:6379"
    cluster_client = "0.0.0.0:6380"
    peer = "0.0.0.0:7400"
    admin = "0.0.0.0:7401"

    [cluster]
    # Never change this list, not even to add or remove a replica.
    initial_members = "quorate-0,quorate-1,quorate-2"
    replace_after = "5s"
    chain_members_min = 2
    secret_file = "/etc/quorate-secrets/cluster-secret"

    [auth]
    password_file = "/etc/quorate-secrets/password"
    admin_token_file = "/etc/quorate-secrets/admin-token"

    [tls]
    # The environment names the certificate and key of each pod.
    ca_file = "/etc/quorate-secrets/ca.crt"
---
# For the replicas. They become ready only after they have found each other.
apiVersion: v1
kind: Service
metadata:
  name: quorate-headless
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - name: peer
      port: 7400
---
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - name: client
      port: 6379
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate-headless
  replicas: 3
  # No replica becomes ready alone, so the default, OrderedReady, would never start the second.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
    spec:
      automountServiceAccountToken: false
      # The wait of the preStop hook, plus more than timeouts.drain.
      terminationGracePeriodSeconds: 630
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate
      containers:
        - name: quorate
          image: quorate
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # With the namespace, so that cluster clients in other namespaces can resolve the members.
            - name: QUORATE_CLUSTER_DNS_NAME
              value: quorate-headless.$(POD_NAMESPACE).svc
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: QUORATE_TLS_CERT_FILE
              value: /etc/quorate-secrets/node-$(POD_NAME).crt
            - name: QUORATE_TLS_KEY_FILE
              value: /etc/quorate-secrets/node-$(POD_NAME).key
          ports:
            - name: client
              containerPort: 6379
            - name: cluster-client
              containerPort: 6380
            - name: peer
              containerPort: 7400
            - name: admin
              containerPort: 7401
          livenessProbe:
            httpGet:
              scheme: HTTPS
              path: /livez
              port: admin
            timeoutSeconds: 5
            failureThreshold: 6
          # A replica that is being rebuilt is not ready, so it holds up the rolling update and uses up the budget.
          readinessProbe:
            httpGet:
              scheme: HTTPS
              path: /readyz?synced
              port: admin
            periodSeconds: 2
          # A rolling update ignores the budget, and may stop a pod while another one is not ready.
          lifecycle:
            preStop:
              exec:
                command: [quorate, cluster, can-stop, --within, 10m, --timeout, 10s,
                  --config, /etc/quorate/quorate.toml, --admin, "127.0.0.1:7401"]
          resources:
            requests:
              cpu: 500m
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/quorate
            - name: config
              mountPath: /etc/quorate
            - name: secrets
              mountPath: /etc/quorate-secrets
      volumes:
        - name: config
          configMap:
            name: quorate
        - name: secrets
          secret:
            secretName: quorate
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
