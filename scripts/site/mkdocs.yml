# make docs builds the manual with this. hooks.py takes the navigation from docs/README.md and docs/contributing/README.md.
site_name: mtm
docs_dir: ../../docs
site_dir: ../../dist/manual
use_directory_urls: false
strict: true
hooks: [hooks.py]
extra_css: [tables.css]
theme:
  name: material
  font: false
  features: [navigation.tabs, navigation.top, search.highlight]
markdown_extensions:
  - pymdownx.superfences
  - pymdownx.highlight
  - toc: {permalink: true, toc_depth: 3}
