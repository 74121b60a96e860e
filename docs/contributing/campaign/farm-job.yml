apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: mortarmq-farm
spec:
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 1Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  name: mortarmq-farm
spec:
  completionMode: Indexed
  completions: 20
  parallelism: 20
  backoffLimitPerIndex: 3
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions:
          - type: DisruptionTarget
            status: "True"
      - action: FailIndex # a property broke
        onExitCodes:
          operator: In
          values: [1]
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: farm
          image: golang:1.27
          env:
            - name: REVISION
              value: main
          command:
            - bash
            - -c
            - |
              go install "github.com/mortarmq/mortarmq/cmd/sim@$REVISION" || exit 2
              let first=JOB_COMPLETION_INDEX*10000+1 last=first+9999
              exec sim farm --seeds "$first..$last" --dir "/campaign/part-$JOB_COMPLETION_INDEX"
          resources:
            limits:
              cpu: "2"
              memory: 5Gi
          volumeMounts:
            - name: farm
              mountPath: /campaign
      volumes:
        - name: farm
          persistentVolumeClaim:
            claimName: mortarmq-farm
