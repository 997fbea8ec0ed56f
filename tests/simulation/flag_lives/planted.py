"""Faults that the flags' lives must find. Each function plants one, with `patch` in place of `setattr`."""

from gossip.seeds import guard
from gossip.seeds.receipts import Receipt
from tests.simulation.flag_lives import scripts
from tests.simulation.lives.catalog import Faults

FAULTS = Faults()
fault = FAULTS.add


@fault(
    scripts.job_gets_a_file_before_the_running_pods,
    scripts.old_pod_is_replaced_beside_a_failed_release,
    check="unordered file",
)
def only_dates_decide(patch):
    patch(Receipt, "is_outdated_by", lambda receipt, content: content.written_at > receipt.written_at)
    patch(Receipt, "rivals_of", lambda receipt, *_: frozenset([receipt.digest]))
    patch(Receipt, "may_yet_replace", lambda *_: False)


@fault(scripts.failed_release_is_rolled_back_and_tried_again, check="start without flags")
def rollback_cuts_no_ancestor(patch, replaced_by=Receipt.replaced_by):
    def keeping_all(receipt, *arguments):
        return replaced_by(receipt, *arguments)._replace(ancestors=(receipt.digest, *receipt.ancestors))

    patch(Receipt, "replaced_by", keeping_all)


@fault(scripts.failed_release_is_rolled_back_and_tried_again, check="wrong flags")
def older_file_never_wins(patch):
    patch(Receipt, "rivals_of", lambda *_: None)


@fault(
    scripts.flags_of_a_changed_file_lack_their_prefix,
    scripts.flags_of_a_release_lack_their_prefix,
    check="lost flags",
)
def all_prefixes_count_together(patch):
    patch(guard, "_drops_only_key", lambda *_: True)
