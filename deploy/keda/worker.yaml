# Scales the workers of the queue "jobs" from 0 to 20, by its jobs that run or
# could start. KEDA asks the broker's HTTP port. It needs KEDA 2.13 or later,
# and a release "mortarmq" in the namespace "default"; see
# docs/operate/kubernetes.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      # With that of the container, this meets the Pod Security Standard "restricted".
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: your-worker # any program with an AWS SDK
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          env:
            - {name: AWS_ENDPOINT_URL_SQS, value: "http://mortarmq.default.svc:7180"}
            - {name: AWS_REGION, value: us-east-1}
            - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
            - {name: AWS_ACCESS_KEY_ID, valueFrom: {secretKeyRef: {name: worker, key: token}}}
            - {name: AWS_SECRET_ACCESS_KEY, value: unused}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: worker
spec:
  secretTargetRef:
    - {parameter: token, name: worker, key: token}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: worker
spec:
  scaleTargetRef: {name: worker}
  minReplicaCount: 0
  maxReplicaCount: 20
  triggers:
    - type: metrics-api
      authenticationRef: {name: worker}
      metadata:
        # KEDA runs in a namespace of its own, so the host names ours.
        url: http://mortarmq.default.svc:7180/v1/topics/jobs
        authMode: bearer
        valueLocation: runnable
        # For pods that run 10 jobs at once. Stay below that number: under a
        # rate, busy pods are the only sign that more are needed.
        targetValue: "8"
