# Prometheus alerts. docs/metrics.md explains each.
groups:
  - name: millstream
    rules:
      # A dead application exports nothing, so these two recognize its job by the metrics of the last day.
      - alert: MillstreamInstanceDown
        expr: up == 0 and on (job) last_over_time(millstream_commits_total[1d])
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot be scraped"
      - alert: MillstreamApplicationAbsent
        expr: >-
          count by (job) (last_over_time(millstream_commits_total[1d])) unless on (job) millstream_commits_total
          or absent_over_time(millstream_commits_total[1d])
        for: 5m
        annotations:
          summary: 'No instance of {{ or $labels.job "any application" }} reports metrics'
      - alert: MillstreamIsLate
        expr: max by (job) (millstream_task_lag_seconds) > 300
        for: 5m
        annotations:
          summary: "Results of {{ $labels.job }} are {{ $value | humanizeDuration }} late"
      - alert: MillstreamStandsStill
        expr: >-
          time() - max by (job, instance) (millstream_thread_last_commit_timestamp_seconds) > 300
          and sum by (job, instance) (millstream_task_lag_records) > 0
        annotations:
          summary: "{{ $labels.instance }} has records to process and commits nothing; its log says what it waits for"
      - alert: MillstreamThreadFailed
        expr: increase(millstream_failed_threads_total[10m]) > 0
        annotations:
          summary: "A thread of {{ $labels.instance }} ended with an error, which its log has"
      - alert: MillstreamDropsLateRecords
        expr: increase(millstream_dropped_records_total{reason="late"}[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} drops late records, so windowed results are incomplete"
      - alert: MillstreamMisorderedRecords
        expr: increase(millstream_misordered_records_total[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} processes records out of order; its log names the source and the setting that covers them"
      - alert: MillstreamDropsInvalidRecords
        expr: increase(millstream_dropped_records_total{reason=~"null|invalid_timestamp|deserialization|processing|production"}[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} drops records ({{ $labels.reason }}); its log names the operator and the input"
      - alert: MillstreamAsyncCallsFail
        expr: increase(millstream_async_failed_records_total[10m]) > 0
        annotations:
          summary: "Async calls of {{ $labels.instance }} fail after all retries"
      - alert: MillstreamStreamTimeInTheFuture
        expr: millstream_task_stream_time_seconds - time() > 300
        annotations:
          summary: "Stream time of task {{ $labels.task }} is {{ $value | humanizeDuration }} ahead; the log names the record"
      - alert: MillstreamPartitionUnreadable
        expr: millstream_partition_unreadable_seconds > 60
        annotations:
          summary: "{{ $labels.instance }} cannot read a partition; its log has the last error"
      # A sink that a failure has paused is also "retrying". The state "paused" is a source at its max_lag.
      - alert: MillstreamConnectorKeepsRetrying
        expr: max by (job, instance, role, name) (millstream_connector_state{state="retrying"}) == 1
        for: 5m
        annotations:
          summary: "The {{ $labels.role }} {{ $labels.name }} of {{ $labels.instance }} keeps retrying; the log has the error"
