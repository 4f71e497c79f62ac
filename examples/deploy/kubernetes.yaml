# Three nodes with a volume each. Create the tokens first:
#   mkdir tokens && for name in peer operator application prometheus; do openssl rand -hex 32 > tokens/$name; done
#   kubectl create secret generic orders-tokens --from-file=tokens
apiVersion: v1
kind: Service
metadata:
  name: orders
spec:
  # Without a name for each pod, and for those that are not ready yet, no cluster ever forms.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: orders }
  ports:
    - { name: raft, port: 9000 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: orders }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orders
spec:
  serviceName: orders
  replicas: 3
  # All at once: none is ready before a majority runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: orders }
  template:
    metadata:
      labels: { app: orders }
    spec:
      # Longer than the program takes to hand over.
      terminationGracePeriodSeconds: 40
      # Lets the image's user write to the volume.
      securityContext: { fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: orders }
      containers:
        - name: orders
          image: orders:1
          env:
            - name: NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - { name: ADDRESS, value: "$(NAME).orders:9000" }
            - { name: PEERS, value: "orders-0.orders:9000,orders-1.orders:9000,orders-2.orders:9000" }
            - { name: TOKENS, value: /run/secrets/orders }
          ports:
            - { name: raft, containerPort: 9000 }
            - { name: operations, containerPort: 8080 }
          livenessProbe:
            httpGet: { path: /livez, port: operations }
            periodSeconds: 10
          readinessProbe:
            httpGet: { path: /readyz, port: operations }
            periodSeconds: 2
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tokens, mountPath: /run/secrets/orders, readOnly: true }
      volumes:
        - name: tokens
          secret: { secretName: orders-tokens }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
