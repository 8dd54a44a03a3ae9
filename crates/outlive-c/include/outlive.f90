! Outlive for Fortran 2018. Compile this file with the program. outlive.h explains the calls and
! their rules. Sizes are in bytes. A type in a heap must have no allocatable component.
!
! As with ALLOCATE, a failure stops the program unless `stat` is present.
module outlive
  use, intrinsic :: iso_c_binding
  use, intrinsic :: iso_fortran_env, only: error_unit
  implicit none
  private
  public :: outlive_heap, outlive_heap_info, outlive_message, outlive_root, outlive_array
  public :: outlive_group, outlive_peers, outlive_part

  type, bind(c) :: outlive_heap_info
    integer(c_size_t) :: size = 0, used = 0
    integer(c_int32_t) :: standbys = 0
    logical(c_bool) :: is_full = .false., is_paused = .false., is_connected = .false.
  end type

  type :: outlive_heap
    type(c_ptr) :: handle = c_null_ptr
    integer(c_int64_t), private :: sequence = 0
    integer(c_int), private :: commit_code = 0
  contains
    procedure :: own => heap_own, root => heap_root, touch => heap_touch, status => heap_status
    procedure :: commit => heap_commit, wait => heap_wait, set_layout => heap_set_layout
    procedure :: rollback => heap_rollback, trim => heap_trim, close => heap_close
    procedure :: migrate => heap_migrate, take_root => heap_take_root
  end type

  ! A root and its type; see outlive_array.
  type :: outlive_root
    character(128, c_char), private :: name = c_null_char, form = c_null_char
    integer(c_size_t) :: size = 0
  end type

  type, bind(c) :: c_root
    type(c_ptr) :: name = c_null_ptr
    integer(c_size_t) :: size = 0, parts(16) = 0
    type(c_ptr) :: language = c_null_ptr, type_name = c_null_ptr, form = c_null_ptr
    type(c_ptr) :: caveat = c_null_ptr, guarded_resource = c_null_ptr, flaw = c_null_ptr
    integer(c_size_t) :: name_length = 0
  end type

  abstract interface
    subroutine converter(heap, layout)
      import
      type(outlive_heap), intent(inout) :: heap
      integer, intent(in) :: layout
    end subroutine
  end interface

  type :: conversion
    procedure(converter), pointer, nopass :: convert => null()
  end type

  character(8, c_char), target :: language = 'Fortran'//c_null_char

  type, bind(c) :: heap_options
    integer(c_size_t) :: struct_size = 0, size = 0
    integer(c_int64_t) :: layout = 0
    integer(c_intptr_t) :: address = 0
    type(c_ptr) :: owner = c_null_ptr
    integer(c_int32_t) :: level = 0, copies = 0, suspect_after_ms = 0, retry_for_ms = 0
    integer(c_int32_t) :: finder = 0, flags = 0
    integer(c_size_t) :: max_size = 0
    type(c_ptr) :: migrates_from = c_null_ptr
    integer(c_size_t) :: migrates_from_count = 0
    type(c_ptr) :: roots = c_null_ptr
    integer(c_size_t) :: root_count = 0
  end type

  ! One rank of a job. Join, save and commit are collective. A step is an integer(c_int64_t).
  type :: outlive_group
    type(c_ptr) :: handle = c_null_ptr
  contains
    procedure :: join => group_join, step => group_step, saved_ranks => group_saved_ranks
    procedure :: save => group_save, load => group_load, size => group_size, read => group_read
    procedure :: join_heap => group_join_heap, commit => group_commit, close => group_close
  end type

  ! outlive_mpi.f90 makes this from a communicator.
  type, bind(c) :: outlive_peers
    integer(c_int) :: rank = 0, ranks = 0
    type(c_funptr) :: all_gather = c_null_funptr
    type(c_ptr) :: user = c_null_ptr
  end type

  ! Contiguous memory, as in outlive_part(c_loc(u), c_sizeof(u)).
  type, bind(c) :: outlive_part
    type(c_ptr) :: bytes
    integer(c_size_t) :: size
  end type

  type, bind(c) :: group_options
    integer(c_size_t) :: struct_size = 0
    integer(c_int32_t) :: copies = 0, min_copies = 0, retry_for_ms = 0, flags = 0
  end type

  type, bind(c) :: group_info
    integer(c_int64_t) :: step = 0
    integer(c_int) :: saved_ranks = 0
  end type

  integer(c_int), parameter :: forever = -1

  interface
    type(c_ptr) function outlive_error() bind(c)
      import
    end function
    integer(c_size_t) function strlen(text) bind(c)
      import
      type(c_ptr), value :: text
    end function
    integer(c_int) function outlive_connect(context, session) bind(c)
      import
      type(c_ptr), value :: context
      type(c_ptr), intent(out) :: session
    end function
    integer(c_int) function outlive_session_close(session) bind(c)
      import
      type(c_ptr), value :: session
    end function
    integer(c_int) function outlive_heap_open(session, name, options, heap) bind(c)
      import
      type(c_ptr), value :: session
      character(kind=c_char), intent(in) :: name(*)
      type(heap_options), intent(in) :: options
      type(c_ptr), intent(out) :: heap
    end function
    integer(c_int) function outlive_heap_own(heap, timeout_ms) bind(c)
      import
      type(c_ptr), value :: heap
      integer(c_int), value :: timeout_ms
    end function
    integer(c_int) function outlive_heap_root(heap, name, size, root, is_new) bind(c)
      import
      type(c_ptr), value :: heap, is_new
      character(kind=c_char), intent(in) :: name(*)
      integer(c_size_t), value :: size
      type(c_ptr), intent(inout) :: root
    end function
    integer(c_int) function outlive_heap_migrate(heap, convert, user) bind(c)
      import
      type(c_ptr), value :: heap, user
      type(c_funptr), value :: convert
    end function
    integer(c_int) function outlive_heap_take_root(heap, wanted, root) bind(c)
      import
      type(c_ptr), value :: heap
      type(c_root), intent(in) :: wanted
      type(c_ptr), intent(inout) :: root
    end function
    integer(c_int) function outlive_heap_touch(heap, bytes, size) bind(c)
      import
      type(c_ptr), value :: heap, bytes
      integer(c_size_t), value :: size
    end function
    integer(c_int) function outlive_heap_commit(heap, sequence) bind(c)
      import
      type(c_ptr), value :: heap
      integer(c_int64_t), intent(inout) :: sequence
    end function
    integer(c_int) function outlive_heap_wait(heap, sequence, timeout_ms, receipt) bind(c)
      import
      type(c_ptr), value :: heap, receipt
      integer(c_int64_t), value :: sequence
      integer(c_int), value :: timeout_ms
    end function
    integer(c_int) function outlive_heap_set_layout(heap, layout) bind(c)
      import
      type(c_ptr), value :: heap
      integer(c_int64_t), value :: layout
    end function
    integer(c_int) function outlive_heap_status(heap, info) bind(c)
      import
      type(c_ptr), value :: heap
      type(outlive_heap_info), intent(out) :: info
    end function
    integer(c_int) function outlive_heap_rollback(heap) bind(c)
      import
      type(c_ptr), value :: heap
    end function
    integer(c_int) function outlive_heap_trim(heap) bind(c)
      import
      type(c_ptr), value :: heap
    end function
    integer(c_int) function outlive_heap_close(heap) bind(c)
      import
      type(c_ptr), value :: heap
    end function
    integer(c_int) function outlive_group_join(session, name, peers, options, group) bind(c)
      import
      type(c_ptr), value :: session
      character(kind=c_char), intent(in) :: name(*)
      type(outlive_peers), value :: peers
      type(group_options), intent(in) :: options
      type(c_ptr), intent(out) :: group
    end function
    integer(c_int) function outlive_group_status(group, info) bind(c)
      import
      type(c_ptr), value :: group
      type(group_info), intent(out) :: info
    end function
    ! With intent(in), a compiler may assume that the memory behind the parts does not change.
    integer(c_int) function outlive_group_save(group, step, parts, count) bind(c)
      import
      type(c_ptr), value :: group
      integer(c_int64_t), value :: step
      type(outlive_part) :: parts(*)
      integer(c_size_t), value :: count
    end function
    integer(c_int) function outlive_group_load(group, parts, count) bind(c)
      import
      type(c_ptr), value :: group
      type(outlive_part) :: parts(*)
      integer(c_size_t), value :: count
    end function
    integer(c_int) function outlive_group_size(group, rank, size) bind(c)
      import
      type(c_ptr), value :: group
      integer(c_int), value :: rank
      integer(c_int64_t), intent(inout) :: size
    end function
    integer(c_int) function outlive_group_read(group, rank, offset, bytes, size) bind(c)
      import
      type(c_ptr), value :: group, bytes
      integer(c_int), value :: rank
      integer(c_int64_t), value :: offset
      integer(c_size_t), value :: size
    end function
    integer(c_int) function outlive_group_join_heap(session, name, peers, joining, options, group, heap) bind(c)
      import
      type(c_ptr), value :: session
      character(kind=c_char), intent(in) :: name(*)
      type(outlive_peers), value :: peers
      type(group_options), intent(in) :: joining
      type(heap_options), intent(in) :: options
      type(c_ptr), intent(out) :: group, heap
    end function
    integer(c_int) function outlive_group_commit(group, step, heap) bind(c)
      import
      type(c_ptr), value :: group, heap
      integer(c_int64_t), value :: step
    end function
    integer(c_int) function outlive_group_close(group) bind(c)
      import
      type(c_ptr), value :: group
    end function
  end interface

contains

  ! Connects as the command does, and follows the heap's owner until this process owns it.
  ! Close the heap before another call.
  subroutine heap_own(heap, name, size, layout, copies, stat, owner, max_size, retry_for_ms, &
                      migrates_from, roots)
    class(outlive_heap), intent(inout) :: heap
    character(*), intent(in) :: name
    integer(c_size_t), intent(in) :: size
    integer, intent(in), optional :: layout, copies, retry_for_ms
    integer, intent(out), optional :: stat
    character(*), intent(in), optional :: owner
    integer(c_size_t), intent(in), optional :: max_size
    integer, intent(in), optional :: migrates_from(:)
    type(outlive_root), intent(in), optional, target :: roots(:)
    call open_heap(heap, name, size, layout, copies, stat, owner, max_size, retry_for_ms, &
                   migrates_from, roots)
  end subroutine

  ! Opens the heap of this `name`, or joins the `group` of this name with its `peers`.
  subroutine open_heap(heap, name, size, layout, copies, stat, owner, max_size, retry_for_ms, &
                       migrates_from, roots, group, peers, joining)
    class(outlive_heap), intent(inout) :: heap
    character(*), intent(in) :: name
    character(*), intent(in), optional :: owner
    integer(c_size_t), intent(in) :: size
    integer, intent(in), optional :: layout, copies, retry_for_ms, migrates_from(:)
    integer, intent(out), optional :: stat
    integer(c_size_t), intent(in), optional :: max_size
    type(outlive_root), intent(in), optional, target :: roots(:)
    type(c_ptr), intent(inout), optional :: group
    type(outlive_peers), intent(in), optional :: peers
    type(group_options), intent(in), optional :: joining
    integer(c_int64_t), allocatable, target :: layouts(:)
    type(c_root), allocatable, target :: declared(:)
    character(:, c_char), allocatable, target :: label
    type(heap_options) :: options
    type(c_ptr) :: session
    integer(c_int) :: code
    integer :: ignored, i
    if (c_associated(heap%handle)) then
      ! The library refuses this, with its message.
      call conclude(outlive_heap_own(heap%handle, 0_c_int), stat)
      return
    end if
    heap%sequence = 0
    options%struct_size = c_sizeof(options)
    options%size = size
    if (present(layout)) options%layout = layout
    if (present(copies)) options%copies = copies
    if (present(max_size)) options%max_size = max_size
    if (present(retry_for_ms)) options%retry_for_ms = retry_for_ms
    if (present(owner)) then
      label = trim(owner)//c_null_char
      options%owner = c_loc(label)
    end if
    if (present(migrates_from)) options%migrates_from_count = ubound(migrates_from, 1)
    if (options%migrates_from_count > 0) then
      layouts = migrates_from
      options%migrates_from = c_loc(layouts)
    end if
    if (present(roots)) options%root_count = ubound(roots, 1)
    if (options%root_count > 0) then
      declared = [(for_c(roots(i)), i = 1, ubound(roots, 1))]
      options%roots = c_loc(declared)
    end if
    if (present(group)) then
      code = outlive_group_join_heap(c_null_ptr, trim(name)//c_null_char, peers, joining, options, &
                                     group, heap%handle)
    else
      code = outlive_connect(c_null_ptr, session)
      if (code == 0) code = outlive_heap_open(session, trim(name)//c_null_char, options, heap%handle)
      if (code == 0) code = outlive_heap_own(heap%handle, forever)
      ignored = outlive_session_close(session)
    end if
    if (code /= 0) call heap%close(ignored)
    heap%commit_code = code
    call conclude(code, stat)
  end subroutine

  ! For c_f_pointer. A new root is filled with zeroes.
  type(c_ptr) function heap_root(heap, name, size, stat) result(root)
    class(outlive_heap), intent(in) :: heap
    character(*), intent(in) :: name
    integer(c_size_t), intent(in) :: size
    integer, intent(out), optional :: stat
    root = c_null_ptr
    call conclude(outlive_heap_root(heap%handle, trim(name)//c_null_char, size, root, c_null_ptr), stat)
  end function

  ! A root with elements like `mold`, for the `roots` of own. Without `extents` it is a scalar.
  type(outlive_root) function outlive_array(name, mold, extents) result(root)
    character(*), intent(in) :: name
    class(*), intent(in) :: mold
    integer, intent(in), optional :: extents(:)
    character(128) :: element, dimensions
    select type (mold)
    type is (real(c_float)); element = 'real'
    type is (real(c_double)); element = 'real'
    type is (complex(c_float)); element = 'complex'
    type is (complex(c_double)); element = 'complex'
    class default; element = 'bits'
    end select
    root%size = storage_size(mold)/8
    dimensions = ''
    if (present(extents)) then
      root%size = root%size*product(int(extents, c_size_t))
      write (dimensions, '(*(:, " x ", i0))') extents
    end if
    write (root%form, '(a, i0, 2a)') trim(element), storage_size(mold), trim(dimensions), c_null_char
    root%name = trim(name(:min(len(name), len(root%name) - 1)))//c_null_char
  end function

  type(c_root) function for_c(root)
    type(outlive_root), intent(in), target :: root
    for_c%name = c_loc(root%name)
    for_c%size = root%size
    for_c%language = c_loc(language)
    for_c%form = c_loc(root%form)
  end function

  ! If the heap has a layout of `migrates_from`, calls `convert`. The next commit stores that.
  subroutine heap_migrate(heap, convert, stat)
    class(outlive_heap), intent(inout) :: heap
    procedure(converter) :: convert
    integer, intent(out), optional :: stat
    type(conversion), target :: user
    user%convert => convert
    call conclude(outlive_heap_migrate(heap%handle, c_funloc(call_converter), c_loc(user)), stat)
  end subroutine

  integer(c_int) function call_converter(user, handle, layout) bind(c, name='')
    type(c_ptr), value :: user, handle
    integer(c_int64_t), value :: layout
    type(conversion), pointer :: wanted
    type(outlive_heap) :: heap
    call c_f_pointer(user, wanted)
    heap%handle = handle
    call wanted%convert(heap, int(layout))
    call_converter = 0
  end function

  ! In a conversion: finds a root and frees its name. Its data stay valid until the conversion ends.
  type(c_ptr) function heap_take_root(heap, wanted, stat) result(root)
    class(outlive_heap), intent(in) :: heap
    type(outlive_root), intent(in), target :: wanted
    integer, intent(out), optional :: stat
    root = c_null_ptr
    call conclude(outlive_heap_take_root(heap%handle, for_c(wanted), root), stat)
  end function

  ! For bytes that MPI has received by RDMA or from another process, or that a GPU has written.
  subroutine heap_touch(heap, bytes, size, stat)
    class(outlive_heap), intent(inout) :: heap
    type(c_ptr), intent(in) :: bytes
    integer(c_size_t), intent(in) :: size
    integer, intent(out), optional :: stat
    call conclude(outlive_heap_touch(heap%handle, bytes, size), stat)
  end subroutine

  subroutine heap_commit(heap, stat)
    class(outlive_heap), intent(inout) :: heap
    integer, intent(out), optional :: stat
    heap%commit_code = outlive_heap_commit(heap%handle, heap%sequence)
    call conclude(heap%commit_code, stat)
  end subroutine

  ! Waits for the last commit, and fails if that has.
  subroutine heap_wait(heap, stat)
    class(outlive_heap), intent(inout) :: heap
    integer, intent(out), optional :: stat
    if (heap%commit_code /= 0 .or. heap%sequence == 0) then
      call conclude(heap%commit_code, stat)
    else
      call conclude(outlive_heap_wait(heap%handle, heap%sequence, forever, c_null_ptr), stat)
    end if
  end subroutine

  type(outlive_heap_info) function heap_status(heap, stat) result(info)
    class(outlive_heap), intent(in) :: heap
    integer, intent(out), optional :: stat
    call conclude(outlive_heap_status(heap%handle, info), stat)
  end function

  subroutine heap_set_layout(heap, layout, stat)
    class(outlive_heap), intent(inout) :: heap
    integer, intent(in) :: layout
    integer, intent(out), optional :: stat
    call conclude(outlive_heap_set_layout(heap%handle, int(layout, c_int64_t)), stat)
  end subroutine

  subroutine heap_rollback(heap, stat)
    class(outlive_heap), intent(inout) :: heap
    integer, intent(out), optional :: stat
    call conclude(outlive_heap_rollback(heap%handle), stat)
  end subroutine

  subroutine heap_trim(heap, stat)
    class(outlive_heap), intent(inout) :: heap
    integer, intent(out), optional :: stat
    call conclude(outlive_heap_trim(heap%handle), stat)
  end subroutine

  subroutine heap_close(heap, stat)
    class(outlive_heap), intent(inout) :: heap
    integer, intent(out), optional :: stat
    call conclude(outlive_heap_close(heap%handle), stat)
    heap%handle = c_null_ptr
  end subroutine

  ! Connects as the command does. With `reshards`, another number of ranks may have saved the group.
  subroutine group_join(group, name, peers, reshards, copies, min_copies, retry_for_ms, stat)
    class(outlive_group), intent(inout) :: group
    character(*), intent(in) :: name
    type(outlive_peers), intent(in) :: peers
    logical, intent(in), optional :: reshards
    integer, intent(in), optional :: copies, min_copies, retry_for_ms
    integer, intent(out), optional :: stat
    type(group_options) :: options
    call group%close()
    options = join_options(reshards, copies, min_copies, retry_for_ms)
    call conclude(outlive_group_join(c_null_ptr, trim(name)//c_null_char, peers, options, group%handle), stat)
  end subroutine

  type(group_options) function join_options(reshards, copies, min_copies, retry_for_ms) result(options)
    logical, intent(in), optional :: reshards
    integer, intent(in), optional :: copies, min_copies, retry_for_ms
    options = group_options()
    options%struct_size = c_sizeof(options)
    if (present(reshards)) options%flags = merge(1, 0, reshards)
    if (present(copies)) options%copies = copies
    if (present(min_copies)) options%min_copies = min_copies
    if (present(retry_for_ms)) options%retry_for_ms = retry_for_ms
  end function

  ! The step of the last commit; 0 if there was none.
  integer(c_int64_t) function group_step(group) result(step)
    class(outlive_group), intent(in) :: group
    type(group_info) :: info
    call conclude(outlive_group_status(group%handle, info))
    step = info%step
  end function

  ! How many ranks have saved the last commit; 0 if there was none.
  integer function group_saved_ranks(group) result(ranks)
    class(outlive_group), intent(in) :: group
    type(group_info) :: info
    call conclude(outlive_group_status(group%handle, info))
    ranks = info%saved_ranks
  end function

  subroutine group_save(group, step, parts, stat)
    class(outlive_group), intent(inout) :: group
    integer(c_int64_t), intent(in) :: step
    type(outlive_part) :: parts(:)
    integer, intent(out), optional :: stat
    call conclude(outlive_group_save(group%handle, step, parts, size(parts, kind=c_size_t)), stat)
  end subroutine

  subroutine group_load(group, parts, stat)
    class(outlive_group), intent(in) :: group
    type(outlive_part) :: parts(:)
    integer, intent(out), optional :: stat
    call conclude(outlive_group_load(group%handle, parts, size(parts, kind=c_size_t)), stat)
  end subroutine

  integer(c_int64_t) function group_size(group, rank, stat) result(bytes)
    class(outlive_group), intent(in) :: group
    integer, intent(in) :: rank
    integer, intent(out), optional :: stat
    bytes = 0
    call conclude(outlive_group_size(group%handle, int(rank, c_int), bytes), stat)
  end function

  subroutine group_read(group, rank, offset, part, stat)
    class(outlive_group), intent(in) :: group
    integer, intent(in) :: rank
    integer(c_int64_t), intent(in) :: offset
    type(outlive_part) :: part
    integer, intent(out), optional :: stat
    call conclude(outlive_group_read(group%handle, int(rank, c_int), offset, part%bytes, part%size), stat)
  end subroutine

  ! Takes the place of `join`, and of the heap's `own`.
  subroutine group_join_heap(group, name, peers, heap, size, layout, max_size, migrates_from, roots, &
                             copies, min_copies, retry_for_ms, stat)
    class(outlive_group), intent(inout) :: group
    character(*), intent(in) :: name
    type(outlive_peers), intent(in) :: peers
    class(outlive_heap), intent(inout) :: heap
    integer(c_size_t), intent(in) :: size
    integer, intent(in), optional :: layout, migrates_from(:), copies, min_copies, retry_for_ms
    integer(c_size_t), intent(in), optional :: max_size
    type(outlive_root), intent(in), optional, target :: roots(:)
    integer, intent(out), optional :: stat
    call group%close()
    call open_heap(heap, name, size, layout, max_size=max_size, migrates_from=migrates_from, &
                   roots=roots, group=group%handle, peers=peers, stat=stat, &
                   joining=join_options(.false., copies, min_copies, retry_for_ms))
  end subroutine

  ! Takes the place of the heap's `commit` and `wait`.
  subroutine group_commit(group, step, heap, stat)
    class(outlive_group), intent(inout) :: group
    integer(c_int64_t), intent(in) :: step
    class(outlive_heap), intent(inout) :: heap
    integer, intent(out), optional :: stat
    call conclude(outlive_group_commit(group%handle, step, heap%handle), stat)
  end subroutine

  subroutine group_close(group)
    class(outlive_group), intent(inout) :: group
    call conclude(outlive_group_close(group%handle))
    group%handle = c_null_ptr
  end subroutine

  ! The message of this thread's last failure.
  function outlive_message() result(message)
    character(:), allocatable :: message
    character(kind=c_char), pointer :: letters(:)
    call c_f_pointer(outlive_error(), letters, [strlen(outlive_error())])
    message = transfer(letters, repeat(' ', size(letters)))
  end function

  subroutine conclude(code, stat)
    integer(c_int), intent(in) :: code
    integer, intent(out), optional :: stat
    if (present(stat)) then
      stat = code
    else if (code /= 0) then
      write (error_unit, '(2a)') 'outlive: ', outlive_message()
      stop code
    end if
  end subroutine
end module
