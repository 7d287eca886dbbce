#!/usr/bin/env python3
"""Prints the table of phone numbers that `tests/phones.rs` reads.

    python3 -m venv /tmp/phones && /tmp/phones/bin/pip install phonenumbers
    /tmp/phones/bin/python generate.py > numbers.tsv

The numbers and the ways to write them are those of Google's libphonenumber (Apache-2.0), through its port to
Python. Each number is also written as it is dialled from another region, and every region takes its turn at that.
"""

import phonenumbers as lib
from phonenumbers import PhoneNumberFormat as Form
from phonenumbers import PhoneNumberType as Type

KINDS = [Type.FIXED_LINE, Type.MOBILE, Type.TOLL_FREE, Type.VOIP]


def read(text, region):
    return lib.format_number(lib.parse(text, region), Form.E164)


def main():
    print(f"# Example numbers of Google's libphonenumber {lib.__version__} (Apache-2.0); made by generate.py.")
    print("# region, typed at home, a region abroad, typed there, E.164")
    regions = sorted(lib.SUPPORTED_REGIONS)
    turn = 0
    for region in regions:
        seen = set()
        for kind in KINDS:
            number = lib.example_number_for_type(region, kind)
            if number is None or lib.format_number(number, Form.E164) in seen:
                continue
            e164 = lib.format_number(number, Form.E164)
            seen.add(e164)
            home = lib.format_number(number, Form.NATIONAL)
            assert read(home, region) == e164, (region, home)
            while True:
                turn += 1
                abroad = regions[turn % len(regions)]
                there = lib.format_out_of_country_calling_number(number, abroad)
                # In some regions, the parser takes a digit of the country code for part of a
                # carrier's prefix. Then the next region is tried.
                if lib.country_code_for_region(abroad) != number.country_code and read(there, abroad) == e164:
                    break
            print(region, home, abroad, there, e164, sep="\t")


if __name__ == "__main__":
    main()
