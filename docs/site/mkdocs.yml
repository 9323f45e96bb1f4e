# The manual as a site with search. `bin/docs` serves it, and `bin/docs build` builds it.
site_name: Raft Cache
site_description: A strongly consistent, replicated, in-memory key-value cache
docs_dir: ..
site_dir: ../../.site
exclude_docs: |
  /site/*.py
  /site/*.yml
  __pycache__/
# The navigation comes from the lists in docs/README.md.
hooks: [hooks.py]

strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false # Otherwise each page would load fonts from another site.
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
    - search.highlight
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}

extra_css: [site/tables.css]

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
