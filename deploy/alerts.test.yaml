# Run with `promtool test rules deploy/alerts.test.yaml`.
rule_files: [alerts.yaml]
tests:
  - name: one of two instances dies after ten minutes, and so does another program
    interval: 1m
    input_series:
      - { series: 'millstream_commits_total{job="shop", instance="a"}', values: "0+1x30" }
      - { series: 'millstream_commits_total{job="shop", instance="b"}', values: "0+1x10 stale" }
      - { series: 'up{job="shop", instance="a"}', values: "1x30" }
      - { series: 'up{job="shop", instance="b"}', values: "1x10 0x19" }
      - { series: 'up{job="other", instance="c"}', values: "1x10 0x19" }
    alert_rule_test:
      - { eval_time: 13m, alertname: MillstreamInstanceDown }
      - eval_time: 20m
        alertname: MillstreamInstanceDown
        exp_alerts:
          - exp_labels: { job: shop, instance: b }
            exp_annotations: { summary: "b of shop cannot be scraped" }
      - { eval_time: 20m, alertname: MillstreamApplicationAbsent }
  - name: service discovery drops every instance of one of two applications
    interval: 1m
    input_series:
      - { series: 'millstream_commits_total{job="shop", instance="a"}', values: "0+1x10 stale" }
      - { series: 'millstream_commits_total{job="fraud", instance="b"}', values: "0+1x30" }
    alert_rule_test:
      - eval_time: 20m
        alertname: MillstreamApplicationAbsent
        exp_alerts:
          - exp_labels: { job: shop }
            exp_annotations: { summary: "No instance of shop reports metrics" }
  - name: no application has ever reported
    alert_rule_test:
      - eval_time: 20m
        alertname: MillstreamApplicationAbsent
        exp_alerts:
          - exp_annotations: { summary: "No instance of any application reports metrics" }
  - name: one partition of a sink keeps failing, while a source recovers and then waits at its max_lag
    interval: 1m
    input_series:
      - series: 'millstream_connector_state{job="shop", instance="a", role="sink", name="totals", part="0", state="retrying"}'
        values: "0x10 1x19"
      - series: 'millstream_connector_state{job="shop", instance="a", role="sink", name="totals", part="1", state="retrying"}'
        values: "0x30"
      - series: 'millstream_connector_state{job="shop", instance="a", role="source", name="orders", part="0", state="retrying"}'
        values: "0x10 1x2 0x16"
      - series: 'millstream_connector_state{job="shop", instance="a", role="source", name="orders", part="0", state="paused"}'
        values: "0x13 1x16"
    alert_rule_test:
      - { eval_time: 13m, alertname: MillstreamConnectorKeepsRetrying }
      - eval_time: 20m
        alertname: MillstreamConnectorKeepsRetrying
        exp_alerts:
          - exp_labels: { job: shop, instance: a, role: sink, name: totals }
            exp_annotations: { summary: "The sink totals of a keeps retrying; the log has the error" }
