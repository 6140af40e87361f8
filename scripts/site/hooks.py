"""Lets MkDocs build the pages as they stand in the repository."""

import posixpath
import re
from pathlib import Path

from mkdocs.structure.files import File

ROOT = Path(__file__).resolve().parents[2]
FENCE = re.compile(r"(^```.*?^```)", re.M | re.S)


def in_site(path):
    """Returns the place of a repository's file in the site. Only pages are shown; of other sources, the path is."""
    if path.startswith("docs/"):
        return path.removeprefix("docs/")
    return "repository/" + path if path.endswith(".md") else None


def resolve(source, link):
    return posixpath.normpath(posixpath.join(posixpath.dirname(source), link))


def navigation(index):
    """Returns an entry for each section of an index, with the pages in the first column of its table."""
    entries = []
    for part in (ROOT / index).read_text().split("\n## ")[1:]:
        rows = re.findall(r"^\| \[([^]]+)\]\(([^)]+)\)", part, re.M)
        entries.append({part.partition("\n")[0]: [{title: in_site(resolve(index, link))} for title, link in rows]})
    return entries


def on_config(config):
    config["mdx_configs"]["toc"]["slugify"] = lambda title, _: re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")  # as on GitHub
    config["nav"] = [
        {"Contents": "README.md"},
        *navigation("docs/README.md"),
        {"Contribute": [{"Contents": "contributing/README.md"}, *navigation("docs/contributing/README.md")]},
    ]


def on_files(files, config):
    for page in sorted([*ROOT.glob("*.md"), *ROOT.glob("*/DESIGN.md"), ROOT / "daemon/fault/README.md", ROOT / "sql/testdata/README.md"]):
        file = File(in_site(page.relative_to(ROOT).as_posix()), config["docs_dir"], config["site_dir"], False)
        file.abs_src_path = str(page)
        files.append(file)
    for sheet in config["extra_css"]:
        files.append(File(sheet, str(Path(__file__).parent), config["site_dir"], False))


def on_page_markdown(markdown, page, config, files):
    source = Path(page.file.abs_src_path).relative_to(ROOT).as_posix()

    def relink(match):
        target = in_site(resolve(source, match[2]))
        if target is None:
            return match[1]
        return f"[{match[1]}]({posixpath.relpath(target, posixpath.dirname(page.file.src_uri) or '.')}{match[3]})"

    parts = FENCE.split(markdown)
    parts[::2] = [re.sub(r"\[([^]]*)\]\((?![a-z]+:)([^)#\s]+)([^)]*)\)", relink, prose) for prose in parts[::2]]
    return "".join(parts)
