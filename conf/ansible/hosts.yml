# The hosts that run vacnet. Put settings for a single host under vacnet_host_settings.
vacnet:
  hosts:
    vac01.example.org:
    vac02.example.org:
      vacnet_host_settings:
        factory:
          processors: 8
