# Both packages, in both formats. scripts/dist.sh sets the variables, and runs nfpm in a directory with the files and the maintainer scripts.
name: ${NAME}
version: ${PACKAGE_VERSION}
version_schema: none
arch: ${ARCH}
section: database
priority: optional
maintainer: The mtm authors <root@localhost>
license: PostgreSQL
description: |
  ${SUMMARY}
  mtm makes stock PostgreSQL 15 to 19 servers one cluster in which every node
  accepts writes. This package has the daemon and the command mtmctl.
  It starts nothing until "mtmctl setup" has configured the machine.
overrides:
  deb:
    depends:
      - libc6 (>= ${GLIBC})
      - passwd
    recommends:
      - ${RECOMMENDS}
    # Not a dependency: it would install the newest major version beside the one in use.
    suggests:
      - ${SUGGESTS}
  rpm:
    depends:
      - libc.so.6(GLIBC_${GLIBC})(64bit)
      - /usr/sbin/useradd
rpm:
  buildhost: localhost
conflicts:
  - ${OTHER}
contents:
  - src: root/usr
    dst: /usr
    type: tree
scripts:
  postinstall: postinst
  preremove: prerm
  postremove: postrm
