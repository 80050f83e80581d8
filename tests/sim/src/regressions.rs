//! Seeds that once broke an invariant. They are played in every test run: drawn parameters may change
//! what a seed plays, so an entry says what it was about, and a scene is better where there is one.

/// A seed and what it found.
pub const SEEDS: &[(u64, &str)] = &[
    (
        15,
        "P10.13: the check took a view that a member had accepted for one that only the share knew",
    ),
    (60, "P10.13: the same"),
    (412, "P10.13: the same"),
    (495, "P10.13: the same"),
    (248, "P10.21: the one store with the log that a share names was lost; such a run is blocked"),
    (438, "P10.21: the only member evicted itself, and nobody was left who knew"),
    (493, "P10.21: as 248"),
    (20_165, "P10.21: as 248"),
    (20_331, "P10.10: the check counted a promise that was superseded before it could leave"),
    (
        20_172,
        "P6: the check took heartbeats that waited before a frozen machine for knowledge of a clock",
    ),
    (20_213, "P10.21: a store was lost while an evicted node's vote still counted; it is blocked"),
    (
        20_957,
        "P6: the check expected a pause to be noticed by a peer that had stood still itself before",
    ),
    (
        21_178,
        "P6: the check expected a pause to be noticed by heartbeats that waited for a stopped service",
    ),
    (21_487, "P6: as 21178"),
    (
        22_391,
        "P10.21: a second node was evicted while the first still counted, and the rest had no majority",
    ),
    (
        100_095,
        "P10.21: a run was given up as blocked, and so not checked, while the cluster went on",
    ),
    (
        1_000_320,
        "P10.15: a forced quorum was answered with the number of an update that members had yet to see",
    ),
    (
        2_001_215,
        "P10.3: the check expected of a forced quorum an update that only the lost store had had",
    ),
    (
        4_003_504,
        "P10.21: an evicted node went while it alone had the newest database, and the rest waited for it",
    ),
    (4_005_892, "P10.21: an evicted node went while its vote was needed to change the votes"),
    (
        7_000_651,
        "P10.15: the word of a former locker was passed on when a member had come that was still behind",
    ),
    (4_008_044, "P6: the check expected a pause to be noticed by what a dead life still sent"),
    (
        4_009_263,
        "P10.9: the check held an exclusion, which lost stores alone had known, against a forced quorum",
    ),
    (8_004_164, "P10.21: an evicted node alone had the newest view's log, and was not asked"),
    (8_010_690, "P10.21: as 8004164, and what a new life of it said was dropped"),
    (8_006_025, "P10.21: the check forced a quorum that had come about by itself"),
    (8_008_168, "P10.21: a member that had the whole log was to get the large database for ever"),
    (8_014_513, "P10.21: a forced quorum was repeated for ever beside nodes without their stores"),
    (
        9_008_491,
        "P10.21: a share alone named a view, and all members were there to say what it held",
    ),
    (
        34_749_626_130_386,
        "P10.21: the witness had got its vote in a view that the only node to ask it had never heard of",
    ),
    (
        19_446_426_138_906,
        "P6: the check forgot that a peer had stood still itself, because its life was over by then",
    ),
    (
        249_689_232_694_756,
        "P10.21: a command of the disk was told dead before it was told late, which no disk thread does",
    ),
    (
        273_427_174_202_705,
        "P10.21: a store was lost while nodes without theirs were let in, and counted for no view",
    ),
    (273_427_174_203_434, "P10.21: as 273427174202705"),
    (
        187_018_662_998_578,
        "P10.21: the one copy left was that of an evicted node, whose forced quorum had no vote at all",
    ),
    (
        259_275_871_680_164,
        "P10.21: a witness that got its vote while the only whole store was away was not asked",
    ),
    (
        259_275_871_688_311,
        "P10.21: the same, and the survivor knew its predecessor alone; such a run is blocked",
    ),
    (
        259_275_871_689_093,
        "P10.21: a node that was to get a large database broke its copy off by its own attempts",
    ),
    (
        800_000_000_000_329,
        "P10.21: a node that tried in vain, and was waited for ever longer, held up a forced quorum",
    ),
    (
        22_165_528_933_330,
        "P10.21: a copy was sent ahead again and again to a node whose log went beyond it",
    ),
    (
        5_002_847,
        "P10.21: a node that called the only member evicted refused its ballots and never heard better",
    ),
    (
        6_000_686,
        "P5: a machine whose vote still counted commanded a node that knew it to be evicted",
    ),
    (
        253_690_713_160_288,
        "P10.21: a node did not believe the only other member, whose eviction had not come to its end",
    ),
    (
        90_036_097,
        "P10.21: the only store with a vote was lost, and the witness alone knew of those votes; it is blocked",
    ),
    (
        1_125_899_906_842_732,
        "P10.1: a container was taken offline after its node was lost, and then started elsewhere",
    ),
    (
        1_125_899_906_842_802,
        "P10.21: a fenced machine stayed off for ever when the agent answered after the time of faults",
    ),
    (
        1_125_899_906_842_864,
        "P10.1: a group left a node whose former life had left a container running there",
    ),
    (
        1_201_123_553_876_052,
        "P10.21: a node that left and came back before a view without it took no groups any more",
    ),
    (
        1_201_123_553_877_225,
        "P10.21: a node did not believe the only one that knew the latest updates, called evicted there",
    ),
    (
        2_523_844_628_347_620,
        "P10.21: a node did not believe one that its own log had let in again, and that led alone",
    ),
    (
        2_293_158_555_640_382,
        "P10.21: a node did not believe an evicted one whose vote an unfinished change still counted",
    ),
    (
        2_251_806_813_697_375,
        "P10.21: two members had lost their stores, and the third did not ask the evicted node whose vote counted",
    ),
    (
        2_251_808_813_825_762,
        "P10.21: the last member of a view was offered a copy again and again, and had the update in its log",
    ),
    (
        2_275_829_831_477_401,
        "P10.21: an evicted node with the only database left refused to have a quorum forced",
    ),
    (
        2_251_810_813_689_014,
        "P10.21: an evicted leader defended the quorum disk against the other node, which did not believe it",
    ),
    (
        2_251_821_813_685_414,
        "P10.21: a leader was lost when only the share had its view; members that had missed nothing waited for it",
    ),
    (
        2_251_821_813_686_763,
        "P10.21: a node that started evicted came to lead, never left, and outbid the other at the witness",
    ),
    (
        2_251_821_813_687_214,
        "P5: the check took an eviction for known while old heartbeats still named that node as leader",
    ),
    (
        2_251_822_813_721_862,
        "P10.21: a node waited to be let in by an evicted one, which outbid it at the witness meanwhile",
    ),
    (
        2_251_823_813_699_328,
        "P10.21: the leader was lost, and nobody sent a copy to the node whose vote was needed",
    ),
    (
        4_503_599_637_379_691,
        "P10.29: the check forgot that a start was made by a machine whose clock had stood still",
    ),
    (
        4_503_599_637_382_704,
        "P10.31: a group's attempt came during the clean-up of a blocked start, and was put off by a second",
    ),
    (
        4_655_638_219_184_768,
        "P10.21: a node whose first heartbeat came just before the view without it counted as pruned",
    ),
    (
        4_655_638_219_186_864,
        "P10.31: a node reported that it had its disks again, and the owner looked only at its next start",
    ),
    (4_503_599_800_005_000, "P10.35: all was called well while a node was joining"),
    (4_503_599_800_018_320, "P10.21: the check took a change back that still waited for a regroup"),
    (9_199_281_178_245_895, "P6: a pause went unnoticed just after a short lease had become long"),
    (18_014_398_509_482_384, "P10.35: a member that doubted the witness began a needless regroup"),
    (
        18_014_398_509_482_928,
        "P10.35: the same regroup gave the lead to a node that had just started",
    ),
    (18_014_399_279_490_748, "P10.14: a returning node kept updates that a forced quorum had lost"),
    (18_014_399_279_496_546, "P10.14: the same"),
    (18_288_947_236_991_197, "P10.21: an evicted machine that was still heard was named as dead"),
    (36_028_797_022_964_962, "P10.1: the model gave a long wait its respite after an exclusion"),
    (36_028_797_023_987_263, "P10.1: the model's guard slept until a lease's former end"),
    (36_028_797_022_980_322, "P10.1: as 36_028_797_022_964_962"),
    (
        36_028_797_022_968_827,
        "P10.21: the forced ballots of a node that may be a copy were refused",
    ),
    (
        72_057_594_037_928_225,
        "P10.8: a node of a pair used its vote after a promise to the other's force",
    ),
    (72_057_594_037_928_118, "P10.48: a node that had taken over ignored its eviction"),
    (
        72_057_594_037_931_952,
        "P10.48: an owner did not yield after a change of votes that the other node lacked",
    ),
    (
        72_057_594_037_932_912,
        "P10.21: a node that had only promised its take-over could never join",
    ),
    (
        72_057_594_037_935_543,
        "P10.21: two nodes that had both taken over waited for each other after a restart",
    ),
    (
        72_057_594_037_940_020,
        "P10.21: adding the other node of a pair a second time was refused as a change",
    ),
    (
        72_057_594_037_944_459,
        "P10.48: a node that had heard of a take-over before its own view did not yield",
    ),
    (
        72_057_594_037_947_948,
        "P10.21: a node discarded its database for a view that needed its vote",
    ),
    (
        72_057_594_037_957_842,
        "P10.21: an owner ignored the restart that a take-over, cut short, asked of it",
    ),
    (
        72_057_594_038_032_873,
        "P10.1: the model counted the late lease of an instance that its guard had ended",
    ),
    (72_057_594_038_043_554, "P10.8: as 72_057_594_037_928_225, after a witness was added"),
    (
        72_057_594_038_046_747,
        "P10.8: a node that had yielded used the other's force with a witness",
    ),
    (
        72_057_594_038_046_930,
        "P10.21: an evicted node had gone on alone, and nothing said what to do",
    ),
    (
        72_057_594_038_052_247,
        "P10.21: a take-over failed on a full disk, and neither node had a view",
    ),
    (72_057_594_037_928_259, "P10.21: as 72_057_594_038_052_247, with an old stored database"),
    (
        54_100_000_000_017_111,
        "P10.21: the model discarded the only member's database while an evicted leader left",
    ),
    (
        90_181_065_740_958_771,
        "P10.21: each side of a split had evicted the other, and neither could be given up",
    ),
    (
        4_503_599_627_370_608,
        "P10.35: a leader whose cables were back still let the others coordinate first, so a failover was late",
    ),
    (
        90_205_992_445_457_421,
        "P10.9: the judge overlooked a take-over whose view was stored, but replaced before it was established",
    ),
];
