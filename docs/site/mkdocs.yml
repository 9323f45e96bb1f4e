# Zensical's configuration. main.py adds the navigation from the lists in docs/README.md.
site_name: Raft Cache
site_description: A strongly consistent, replicated, in-memory key-value cache
dev_addr: 127.0.0.1:7300 # The examples of the manual use port 8000.

theme:
  font: false # Otherwise each page would load fonts from another site.
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
    - search.highlight
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}

plugins:
  - search:
      # Words end at dots but not at underscores, so `election_timeout` finds exactly that setting.
      separator: '[\s\-,:;!=|*\[\](){}"`/]+|\.(?!\d)'

extra_css: [site/tables.css]

markdown_extensions:
  - docs.site.tables:Tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
