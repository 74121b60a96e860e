"""The way from the repository's Markdown to the generator's."""

import re

import pytest
from convert import convert, fence
from pages import Pages

PYTHON, TS, GO = (fence("code", language) for language in ("python", "ts", "go"))


@pytest.mark.parametrize(
    ("blocks", "sets"),
    [
        ([PYTHON, TS, GO], [["Python", "TypeScript", "Go"]]),
        ([PYTHON, PYTHON, TS], [["Python", "TypeScript"]]),
        ([PYTHON, TS, PYTHON, GO], [["Python", "TypeScript"], ["Python", "Go"]]),
        ([fence("# Python\nls", "sh"), fence("# Go\nls", "sh")], [["Python", "Go"]]),
        ([PYTHON, "Or:", TS], []),
        ([PYTHON, PYTHON, fence("ls", "sh")], []),
    ],
)
def test_adjacent_languages_become_tabs(blocks, sets):
    text = convert("\n\n".join(blocks), str)
    assert [re.findall(r'"(\w+)"', tabs) for tabs in text.split("===!")[1:]] == sets
    assert text.count("```") == "".join(blocks).count("```")


def test_linked_files_become_pages(tmp_path):
    (tmp_path / "README.md").write_text("[app](app.py), but not `Define[A](name)`")
    (tmp_path / "app.py").write_text("print(17)")
    pages = Pages(tmp_path, tmp_path / "out")
    pages.add("README.md")
    pages.finish()
    assert "print(17)" in (tmp_path / "out/app.py.md").read_text()


def test_a_broken_link_names_its_page(tmp_path):
    (tmp_path / "README.md").write_text("[gone](gone.md)")
    pages = Pages(tmp_path, tmp_path / "out")
    pages.add("README.md")
    with pytest.raises(SystemExit, match=r"README\.md: the link to gone\.md"):
        pages.finish()
