"""Hooks for MkDocs, with which the site shows the pages in docs/ as GitHub does."""

import json
import os
import posixpath
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
MODULE = re.search(r"^module (\S+)", (ROOT / "go.mod").read_text(), re.M)[1]
# Links to other files of the repository lead to the commit from which the site is built.
SOURCE = f"https://{MODULE}/blob/{os.environ.get('SITE_COMMIT') or 'HEAD'}/"

LINK = re.compile(r"\]\(([^):#\s]+)(#[^)]*)?\)")
NAMED_BY_FILE = re.compile(r"\[[\w/-]+\.md\]\(([\w./-]+\.md)")  # such as [backup.md](../guides/backup.md)
TABLE_ROW = re.compile(r"^ *\|.*", re.M)
ITEM = re.compile(r"(?:[-*]|\d+\.) +")
ADD_ENTRY = re.compile(r"this\.add\((\w)\)")
SPECIALIST_SECTION = re.compile(r"(internals/.*|reference/grpc\.html)#")


def on_config(config):
    config["nav"] = navigation()
    config["mdx_configs"]["toc"]["slugify"] = anchor
    return config


def on_page_markdown(markdown, page, **_):
    folder = posixpath.dirname(posixpath.join("docs", page.file.src_uri))

    def to_source(link):
        target = posixpath.normpath(posixpath.join(folder, link[1]))
        return link[0] if target.startswith("docs/") else f"]({SOURCE}{target}{link[2] or ''})"

    def to_title(link):
        return f"[{short_title(ROOT / folder / link[1])}]({link[1]}"

    markdown = NAMED_BY_FILE.sub(to_title, markdown)
    markdown = LINK.sub(to_source, markdown)
    markdown = TABLE_ROW.sub(unescape_bars, markdown)
    return indent_lists(markdown)


def on_post_build(config):
    """Makes the search prefer the guides, and find the internals and the list of gRPC messages only as whole pages."""
    site = Path(config["site_dir"])
    file = site / "search" / "search_index.json"
    index = json.loads(file.read_text(encoding="utf-8"))
    index["docs"] = [entry for entry in index["docs"] if not SPECIALIST_SECTION.match(entry["location"])]
    for entry in index["docs"]:
        entry["boost"] = search_boost(entry["location"])
        if "#" not in entry["location"]:
            entry["boost"] /= 2  # the theme doubles a page's score, and hides the sections that score less
    file.write_text(json.dumps(index), encoding="utf-8")

    # Version 8 of the theme, which Debian 12 has, ignores the boost, and has no setting for the weight of headings.
    for worker in site.glob("assets/javascripts/workers/search.*.min.js"):
        script = worker.read_text(encoding="utf-8")
        script = ADD_ENTRY.sub(r"this.add(\1,{boost:\1.boost})", script)
        script = script.replace('"title",{boost:1e3}', '"title",{boost:5}')
        worker.write_text(script, encoding="utf-8")


def search_boost(location):
    """Returns the factor for the search score of a page or section."""
    if location.startswith(("guides/", "reference/faq")):
        return 2
    if location.startswith("internals/"):
        return 0.3
    return 1


def navigation():
    """Returns a section for each heading of the index, with the pages that are listed below the heading."""
    sections = [{"Contents": "README.md"}]
    for section in (DOCS / "README.md").read_text(encoding="utf-8").split("\n## ")[1:]:
        start, *groups = section.split("\n### ")
        entries = listed_pages(start) + [{first_line(group): listed_pages(group)} for group in groups]
        sections.append({first_line(section): entries})
    return sections


def listed_pages(text):
    return [{short_title(DOCS / file): file} for file, _ in LINK.findall(text)]


def first_line(text):
    return text.partition("\n")[0]


def short_title(file):
    """Returns a page's title up to the first colon."""
    return re.search(r"^# ([^:\n]+)", file.read_text(encoding="utf-8"), re.M)[1].replace("`", "")


def anchor(heading, separator):
    """Returns the anchor that GitHub gives a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", separator)


def unescape_bars(row):
    """Removes the backslash that GitHub needs before a | in a table's code. Python-Markdown would show it."""
    return re.sub(r"`[^`]*`", lambda code: code[0].replace("\\|", "|"), row[0])


def indent_lists(markdown):
    """Rewrites lists for Python-Markdown, which needs four spaces for each level, and an empty line before each item."""
    out = []
    columns = []  # where the text of each open item begins
    fenced = False
    for line in markdown.splitlines():
        text = line.lstrip(" ")
        indent = len(line) - len(text)
        in_paragraph = not columns and out and out[-1]
        while text and not fenced and columns and indent < columns[-1]:
            columns.pop()
        item = None if fenced else ITEM.match(text)
        if in_paragraph and not text.startswith(("-", "*", "1.")):
            item = None  # a sentence ends with a number
        if item:
            out.append("")
        out.append("    " * len(columns) + line[min(indent, columns[-1]) if columns else 0 :])
        if item:
            columns.append(indent + item.end())
        if text.startswith("```"):
            fenced = not fenced
    return "\n".join(out)
