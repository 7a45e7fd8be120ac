default_config:

# Home Assistant refuses the requests of a proxy that is not listed here.
http:
  use_x_forwarded_for: true
  trusted_proxies: [10.255.128.0/18]
