# The manual as a site; `make site` builds it. scripts/site.py takes the navigation from docs/README.md.
site_name: Wherry
site_description: Kubernetes' API and behaviour in two small daemons
site_url: !ENV [SITE_URL, null]
site_dir: .cache/site
strict: true
use_directory_urls: false
extra_css: [site.css]
hooks: [scripts/site.py]

# The pages must load nothing from other hosts. The theme would do so for its fonts, and for the stars of a repo_url.
theme:
  name: material
  font: false
  features: [navigation.top, search.highlight]
  palette:
    - {media: '(prefers-color-scheme: light)', scheme: default, toggle: {icon: material/weather-night, name: Dark colours}}
    - {media: '(prefers-color-scheme: dark)', scheme: slate, toggle: {icon: material/weather-sunny, name: Light colours}}

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - toc: {permalink: true}
