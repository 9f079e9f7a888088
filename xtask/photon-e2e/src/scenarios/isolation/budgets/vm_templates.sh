# shellcheck shell=bash
# Template builds: one that never ends delays only its own project, and only until it is deleted.

# Two boot sectors. The first halts. The second waits a second (BIOS call 15h/86h) and powers off (ACPI port 604h),
# so its build ends with an error that shows that it ran.
printf '\xfa\xf4%508s\x55\xaa' '' > endless.raw
printf '\xb4\x86\xb9\x10\x00\xcd\x15\xba\x04\x06\xb8\x00\x20\xef\xf4%495s\x55\xaa' '' > brief.raw
truncate -s 1M endless.raw brief.raw
as b image import endless.raw --format raw --name endless
for project in a b; do as $project image import brief.raw --format raw --name brief; done
template_has_run() { prints 'guest has exited' as "$1" -o json vm template list; }

# As many as the node builds at a time.
for name in endless-{1..4}; do as b vm template create "$name" endless --memory 64M --ready never --no-wait; done
for project in b a; do as $project vm template create brief brief --memory 64M --ready never --no-wait; done
eventually template_has_run a
unaffected 'template builds'
fails template_has_run b

for name in endless-{4..1}; do as b vm template delete "$name"; done
eventually template_has_run b
as b image delete endless
for project in a b; do
    as $project vm template delete brief
    as $project image delete brief
done
