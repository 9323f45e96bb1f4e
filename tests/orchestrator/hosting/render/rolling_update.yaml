# A cluster of Raft Cache with 3 nodes. Create its keys first:
#   raftcache keys create keys --nodes demo-0,demo-1,demo-2
#   mkdir secret && cp keys/trusted.json keys/node-*.json secret    # not the keys of clients
#   kubectl create secret generic demo-keys --from-file=secret
#   kubectl apply -f raftcache.yaml
# docs/operate/deployment.md describes what can be changed.
#
# The names of the pods. They have to be known before the pods are ready, or no cluster could form.
apiVersion: v1
kind: Service
metadata:
  name: demo-nodes
  labels:
    app.kubernetes.io/name: raftcache
    app.kubernetes.io/instance: demo
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: raftcache
    app.kubernetes.io/instance: demo
  ports:
  - name: clients
    port: 7400
  - name: nodes
    port: 7500
  - name: events
    port: 7600
---
# Clients connect to tcp://demo:7400.
apiVersion: v1
kind: Service
metadata:
  name: demo
  labels:
    app.kubernetes.io/name: raftcache
    app.kubernetes.io/instance: demo
spec:
  selector:
    app.kubernetes.io/name: raftcache
    app.kubernetes.io/instance: demo
  ports:
  - name: clients
    port: 7400
  - name: events
    port: 7600
---
# Kubernetes may stop one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: demo
  labels:
    app.kubernetes.io/name: raftcache
    app.kubernetes.io/instance: demo
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: raftcache
      app.kubernetes.io/instance: demo
---
# You may change the image, the resources, and the size and class of the volumes.
# - affinity: a host never runs two nodes. In a test cluster with fewer hosts, delete it.
# - resources: a limit for the processor would suspend busy nodes, which causes elections.
# - defaultMode: 288 is 0440. The node refuses credentials that every user can read.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: demo
  labels:
    app.kubernetes.io/name: raftcache
    app.kubernetes.io/instance: demo
spec:
  serviceName: demo-nodes
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: raftcache
      app.kubernetes.io/instance: demo
  template:
    metadata:
      labels:
        app.kubernetes.io/name: raftcache
        app.kubernetes.io/instance: demo
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: raftcache
                app.kubernetes.io/instance: demo
            topologyKey: kubernetes.io/hostname
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      enableServiceLinks: false
      containers:
      - name: node
        image: raftcache:1.1.0
        args:
        - node
        - --advertise=$(POD_NAME).demo-nodes.$(NAMESPACE).svc:7400
        - --cluster=demo
        - --data=/data/node
        - --keys=/keys
        - --listen=0.0.0.0:7400
        - --http=0.0.0.0:7490
        - --join=demo-0.demo-nodes.$(NAMESPACE).svc:7400,demo-1.demo-nodes.$(NAMESPACE).svc:7400,demo-2.demo-nodes.$(NAMESPACE).svc:7400
        - --expect=3
        - --raft-heartbeat=100ms
        - --raft-election-timeout=1000ms-2000ms
        - --cache-max-bytes=512MiB
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        ports:
        - name: clients
          containerPort: 7400
        - name: probes
          containerPort: 7490
        readinessProbe:
          httpGet:
            path: /readyz
            port: probes
          periodSeconds: 2
          timeoutSeconds: 2
          failureThreshold: 2
        livenessProbe:
          httpGet:
            path: /livez
            port: probes
          periodSeconds: 10
          timeoutSeconds: 2
          failureThreshold: 9
        resources:
          requests:
            cpu: 500m
            memory: 1457Mi
          limits:
            memory: 1457Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - name: data
          mountPath: /data
        - name: keys
          mountPath: /keys
          readOnly: true
      volumes:
      - name: keys
        secret:
          secretName: demo-keys
          defaultMode: 288
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 3Gi
