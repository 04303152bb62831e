# Envoy as a balancer of TCP connections, which docs/PROXIES.md describes. The addresses are the same as on that page.
static_resources:
  listeners:
  - address: { socket_address: { address: 127.0.0.1, port_value: 8080 } }
    filter_chains:
    - filters:
      - name: envoy.filters.network.tcp_proxy
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          stat_prefix: greeter
          cluster: greeter
          max_connect_attempts: 20
  clusters:
  - name: greeter
    lb_policy: RANDOM
    connect_timeout: 1s
    load_assignment:
      cluster_name: greeter
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 50051 } } }
        - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 50052 } } }
