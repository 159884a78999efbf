# Three instances of the service of docs/service.md, each with its state on its own volume.
#   kubectl run sales-topics --rm --attach --restart=Never --image=sales:latest --image-pull-policy=IfNotPresent \
#     --env=MILLSTREAM_BOOTSTRAP_SERVERS=kafka:9092 -- create-topics
#   kubectl create secret generic sales --from-literal=http-token="$(openssl rand -hex 32)"
#   kubectl apply --filename deploy/kubernetes.yaml
# Applying a new image rolls it out pod by pod. If it changes sources, stores or repartition topics, stop all pods first
# (see docs/deploying-changes.md):
#   kubectl scale statefulset sales --replicas=0
#   kubectl wait --for=delete pod --selector=app=sales --timeout=2m
# The last document needs the Prometheus operator. deploy/alerts.yaml has alerts, deploy/dashboard.json a Grafana dashboard.
apiVersion: v1
kind: Service
metadata:
  # For clients: only pods that pass the readiness probe.
  name: sales-queries
spec:
  selector: { app: sales }
  ports:
    - { name: http, port: 8080 }
---
apiVersion: v1
kind: Service
metadata:
  name: sales
  labels: { app: sales }
spec:
  # Instances query each other by pod name, even during start-up.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: sales }
  ports:
    - { name: http, port: 8080 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sales
spec:
  serviceName: sales
  replicas: 3
  podManagementPolicy: Parallel
  # A restarted pod can be ready before the others have handed its tasks back. The rollout waits for that.
  minReadySeconds: 20
  selector:
    matchLabels: { app: sales }
  template:
    metadata:
      labels: { app: sales }
    spec:
      # To hand over its tasks and finish the last commit.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: application
          image: sales:latest
          # Uses a locally built image. Give each release its own tag.
          imagePullPolicy: IfNotPresent
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: RUST_LOG, value: info }
            - { name: MILLSTREAM_BOOTSTRAP_SERVERS, value: "kafka:9092" }
            - { name: MILLSTREAM_APPLICATION_SERVER, value: "$(POD).sales:8080" }
            - { name: MILLSTREAM_INSTANCE_NAME, value: "$(POD)" }
            - { name: MILLSTREAM_STANDBY_REPLICAS, value: "1" }
            - name: MILLSTREAM_HTTP_TOKEN
              valueFrom: { secretKeyRef: { name: sales, key: http-token } }
          ports:
            - { name: http, containerPort: 8080 }
          # Waits only for the HTTP port. Restoration has no time limit.
          startupProbe:
            httpGet: { path: /live, port: http }
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 300
          # Fails for a failed or stuck instance, but not during a broker outage or a restore.
          livenessProbe:
            httpGet: { path: /live, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
            # A stuck thread will not commit.
            terminationGracePeriodSeconds: 5
          # Passes once the first tasks are restored, and keeps passing while the pod restores others.
          readinessProbe:
            httpGet: { path: /serving, port: http }
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: state, mountPath: /state }
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sales
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: sales }
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: sales
spec:
  selector:
    matchLabels: { app: sales }
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: 15s
      authorization:
        credentials: { name: sales, key: http-token }
