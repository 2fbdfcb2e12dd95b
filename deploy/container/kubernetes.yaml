# Three voters and two workers. docs/start/containers.md has the steps, and makes the two secrets.
apiVersion: v1
kind: Service
metadata:
  name: riftmesh-voters
spec:
  clusterIP: None
  # A voter is ready only once it has found the others.
  publishNotReadyAddresses: true
  selector: { app: riftmesh, role: voter }
  ports:
    - { name: mesh, port: 7700, protocol: UDP }
    - { name: api, port: 7443 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: riftmesh-voters
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: riftmesh, role: voter }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: riftmesh-voter
spec:
  serviceName: riftmesh-voters
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: { app: riftmesh, role: voter }
  template:
    metadata:
      labels: { app: riftmesh, role: voter }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 7700
        # Otherwise each start would make the node's key readable by its group, which the node refuses.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: riftmesh, role: voter }
      containers:
        - name: node
          image: riftmesh:0.2.0
          args:
            - node
            - run
            - --credential=/etc/riftmesh/cluster.credential
            - --seeds=riftmesh-voters
            - --bootstrap-expect=3
            - --api=0.0.0.0:7443
            - --api-name=riftmesh-voters
            - --health=0.0.0.0:7780
            - --stop-grace=25s
          startupProbe: { httpGet: { path: /healthz, port: 7780 }, failureThreshold: 60 }
          livenessProbe: { httpGet: { path: /healthz, port: 7780 }, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /readyz, port: 7780 }, timeoutSeconds: 5 }
          resources:
            requests: { cpu: 500m, memory: 512Mi }
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: credential, mountPath: /etc/riftmesh, readOnly: true }
      volumes:
        - name: credential
          secret: { secretName: riftmesh-credential, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 50Gi }
---
# Each worker keeps its certificate on a volume, so that it needs the token only once.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: riftmesh-worker
spec:
  serviceName: riftmesh-workers
  replicas: 2
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: riftmesh, role: worker }
  template:
    metadata:
      labels: { app: riftmesh, role: worker }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 7700
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: node
          image: riftmesh:0.2.0
          args: [node, run, --seeds=riftmesh-voters, "--health=0.0.0.0:7780", --stop-grace=25s]
          env:
            - name: RIFTMESH_JOIN
              valueFrom:
                secretKeyRef: { name: riftmesh-join, key: token }
          startupProbe: { httpGet: { path: /healthz, port: 7780 }, failureThreshold: 60 }
          livenessProbe: { httpGet: { path: /healthz, port: 7780 }, timeoutSeconds: 5 }
          resources:
            # The node takes its slots from the limit. With the CUDA image, add `nvidia.com/gpu: 1`.
            # At the limit of memory the node is killed with its job, unless the kubelet has `singleProcessOOMKill`.
            limits: { cpu: "4", memory: 8Gi }
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
