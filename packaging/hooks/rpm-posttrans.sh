# shellcheck shell=sh
# %posttrans runs after the files of the former version are gone; %post would run before.
activate
